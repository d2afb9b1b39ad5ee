package gramme

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// How a client takes what programs give it: addresses, tokens, options and merge functions.

func TestMistakesAreToldBeforeAnythingIsSent(t *testing.T) {
	node := start(t, "siblings", says("1"))
	db := connect(t, node.URL)
	bucket := NewBucket[any](db, "b", nil)
	get := func(b *Bucket[any], key string) error {
		_, err := b.Get(background, key)
		return err
	}
	file := filepath.Join(t.TempDir(), "ca.pem")
	os.WriteFile(file, []byte("text"), 0o600)
	connecting := func(options ...Option) error {
		_, err := Connect(options...)
		return err
	}
	_, name := bucket.Add(background, "k", 1, Name("ü"))
	for words, err := range map[string]error{
		"cannot name a bucket":    get(NewBucket[any](db, "a/b", nil), "k"),
		"r=\\n":                   get(NewBucket[any](db, "b", nil, Consistency("r=\n")), "k"),
		"whole seconds":           bucket.Put(background, "k", 1, TTL(30)),
		"0 bytes":                 get(bucket, ""),
		"1025 bytes":              get(bucket, strings.Repeat("x", 1025)),
		"use Delete":              bucket.Put(background, "k", nil),
		"b/k cannot be written":   bucket.Put(background, "k", make(chan int)),
		"name is":                 name,
		"cannot look every":       bucket.Follow(background, "k", nil, Every(-1)),
		"redis is not spoken":     connecting(Nodes("redis://a:1")),
		"the port is missing":     connecting(Nodes("http://a")),
		"the host is missing":     connecting(Nodes("http://:1")),
		"only host and port":      connecting(Nodes("http://a:1/v1")),
		"host or port is wrong":   connecting(Nodes("a:99999")),
		"no node was named":       connecting(Nodes(" , ")),
		"leaves a call no time":   connecting(Timeout(0)),
		"without blanks":          connecting(Nodes("a:1"), Token("a b")),
		"/nowhere is no":          connecting(Nodes("a:1"), CA("/nowhere")),
		"it holds no certificate": connecting(Nodes("a:1"), CA(file)),
	} {
		var failure *Error
		if !errors.As(err, &failure) || failure.Kind != Argument || !strings.Contains(err.Error(), words) {
			t.Errorf("this should say %q: %v", words, err)
		}
	}
	if seen := node.requests(); len(seen) > 0 {
		t.Errorf("these came: %v", seen)
	}
}

func TestAddressesAndTokensComeFromTheEnvironment(t *testing.T) {
	node := start(t, "siblings", says("1"))
	file := filepath.Join(t.TempDir(), "token")
	os.WriteFile(file, []byte("s3cret\n"), 0o600)
	t.Setenv("GRAMME_NODE", " "+strings.TrimPrefix(node.URL, "http://")+"/ ,")
	t.Setenv("GRAMME_TOKEN_FILE", file)
	db, err := Connect()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := NewBucket[int](db, "b", nil).Get(background, "k"); err != nil {
		t.Fatal(err)
	}
	if token := node.requests()[0].Header.Get("Authorization"); token != "Bearer s3cret" {
		t.Errorf("the token is %q", token)
	}
}

func TestATokenLeavesThisMachineInPlaintextOnlyIfTheProgramSaysSo(t *testing.T) {
	for given, url := range map[string]string{"a:1": "https://a:1", "http://a:1": "http://a:1", "[::1]:1": "http://[::1]:1"} {
		x := connect(t, given, Token("t")).exchange
		// This member has answered before, so it is not asked.
		member := newNode(strings.Split(url, "://")[0]+"://b:1", x.ring.tls)
		member.id = "b"
		isUsed := x.member("b", "b:1", []*node{member}, x.named[0], nil, "") != nil
		if x.named[0].url != url || isUsed == (given == "[::1]:1") {
			t.Errorf("%s is taken as %s, and the member is used: %v", given, x.named[0].url, isUsed)
		}
	}
}

func TestAWholeNumberIsNeverRounded(t *testing.T) {
	db := connect(t, start(t, "lww", says(`{"id": -9007199254740993}`)).URL)
	if value, err := NewBucket[any](db, "b", nil).Get(background, "k"); err == nil || !strings.Contains(err.Error(), "would be rounded") {
		t.Errorf("as any: %v, %v", value, err)
	}
	if value, err := NewBucket[map[string]int64](db, "b", nil).Get(background, "k"); err != nil || value["id"] != -9007199254740993 {
		t.Errorf("as int64: %v, %v", value, err)
	}
}

func TestTLS(t *testing.T) {
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		out.Header().Set("Gramme-Node", "a")
		out.Header().Set("Gramme-Context", "c")
		io.WriteString(out, "1")
	}))
	node.Config.ErrorLog = log.New(io.Discard, "", 0)
	node.StartTLS()
	defer node.Close()
	file := filepath.Join(t.TempDir(), "ca.pem")
	os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.Certificate().Raw}), 0o600)
	at := strings.TrimPrefix(node.URL, "https://")
	known := NewBucket[int](connect(t, at, CA(file)), "b", nil)
	for round := 0; round < 3; round++ { // the second and third go over the connection of the first
		if _, err := known.Get(background, "k"); err != nil {
			t.Error(err)
		}
	}
	plain := start(t, "siblings", says("1"))
	for url, words := range map[string]string{
		node.URL:                "an authority that is not known here",
		"https" + plain.URL[4:]: "it does not take TLS",
	} {
		_, err := NewBucket[int](connect(t, url), "b", nil).Get(background, "k")
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%s should say %q: %v", url, words, err)
		}
	}
}

func TestSessionTokenIsTextThatAnybodyMayHaveChanged(t *testing.T) {
	db := connect(t, "a:1")
	token := "carts/ann=Ab-_1&carts/a%2Fb=Cd"
	if same := db.Session(token).Token(); same != token {
		t.Errorf("the token is now %q", same)
	}
	if left := db.Session("x&carts/ann=a\r\nb&=&carts/ann&\x00").Token(); left != "" {
		t.Errorf("the token is %q", left)
	}
	var long []string
	for at := 0; at < 20; at++ {
		long = append(long, fmt.Sprintf("carts/%d%s=c", at, strings.Repeat("x", 500)))
	}
	if kept := db.Session(strings.Join(long, "&")).Token(); len(kept) > sessionTokenMax || !strings.Contains(kept, "/19x") {
		t.Errorf("the token has %d letters", len(kept))
	}
}

func TestCheck(t *testing.T) {
	type list = []int
	first := func(a, _ list) list { return a }
	both := func(a, b list) list { return append(a, b...) }
	most := func(a, b list) list {
		if a[0] > b[0] {
			return a
		}
		return b
	}
	mean := func(a, b list) list { return list{(a[0] + b[0]) / 2} }
	if err := Check(most, list{1}, list{2}, list{5}); err != nil {
		t.Error(err)
	}
	for words, merge := range map[string]func(a, b list) list{
		"merge(a, a) = [1,1]":        both,
		"a = [1]\n  b = [2]":         first,
		"merge(merge(a, b), c) = [3": mean,
	} {
		if err := Check(merge, list{1}, list{2}, list{5}); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("this should say %q: %v", words, err)
		}
	}
	if err := Check(most, make([]list, 21)...); err == nil {
		t.Error("21 samples would take long")
	}
}

func TestClientHasTheReleaseOfTheNodes(t *testing.T) {
	text, err := os.ReadFile("../../Cargo.toml")
	if err != nil || !strings.Contains(string(text), "\nversion = \""+Release+"\"\n") {
		t.Errorf("the nodes are not of the release %s: %v", Release, err)
	}
}
