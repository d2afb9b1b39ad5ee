# Makes a table of what compare.awk found, a row for each library. `form` is text, json or markdown.

function add(list, item, between) { return list ? list between item : item }
function quoted(text) { gsub(/["\\]/, "\\\\&", text); return "\"" text "\"" }

BEGIN { FS = "\t" }

!($2 in versions) { libraries[++count] = $2; versions[$2] = $3; if (length($2) > width) width = length($2) }

{ all[$2]++ }

$1 == "same" {
  works[$2]++
  works_list[$2] = add(works_list[$2], form == "json" ? quoted($4) : $4, ", ")
}
$1 == "needs" {
  needs_list[$2] = add(needs_list[$2], form == "json" ? "{\"operation\":" quoted($4) ",\"command\":" quoted($5) "}" : $4 " (" $5 ")", ", ")
}
$1 == "differs" { differs_list[$2] = add(differs_list[$2], form == "json" ? quoted($4) : $4, ", ") }

END {
  if (form == "text" && count) printf "%-" width "s  %-8s %-9s %s\n", "library", "version", "works", "needs a command that Gramme lacks"
  if (form == "json") printf "["
  if (form == "markdown") print "| library | version |\n|---|---|"
  for (i = 1; i <= count; i++) {
    l = libraries[i]
    if (form == "text") {
      printf "%-" width "s  %-8s %-9s %s\n", l, versions[l], works[l] + 0 " of " all[l], needs_list[l] ? needs_list[l] : "-"
      if (differs_list[l]) printf "%-" width "s  %-18s DIFFERS: %s\n", "", "", differs_list[l]
    }
    if (form == "json")
      printf "%s{\"library\":%s,\"version\":%s,\"works\":[%s],\"needs\":[%s],\"differs\":[%s]}", (i > 1 ? ",\n " : ""),
        quoted(l), quoted(versions[l]), works_list[l], needs_list[l], differs_list[l]
    if (form == "markdown")
      print "| " l (needs_list[l] ? ". Needs a missing command: " needs_list[l] : "") " | " versions[l] " |"
  }
  if (form == "json") print "]"
}
