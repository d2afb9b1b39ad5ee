//! Formats floating-point numbers as Redis does.

/// Returns the shortest text that parses back to the same number, in the format of Redis 7.2.
pub fn double_text(number: f64) -> String {
    if number == 0.0 || number.fract() == 0.0 && number.abs() <= INTEGER_MAX {
        return (number as i64).to_string();
    }
    if !number.is_finite() {
        return number.to_string();
    }
    let text = format!("{number:e}");
    let (sign, text) = text.strip_prefix('-').map_or(("", &*text), |text| ("-", text));
    let (digits, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (digits, exponent) = (digits.replace('.', ""), exponent.parse::<i32>().unwrap_or_default());
    let (count, decimals) = (digits.len() as i32, digits.len() as i32 - 1 - exponent);
    if decimals <= 0 && exponent < count + 7 {
        format!("{sign}{digits}{}", "0".repeat(-decimals as usize))
    } else if decimals > 0 && (decimals < 7 || exponent.abs() < 4) {
        let digits = format!("{digits:0>width$}", width = decimals as usize + 1);
        let (integer, fraction) = digits.split_at(digits.len() - decimals as usize);
        format!("{sign}{integer}.{fraction}")
    } else {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{sign}{first}{point}{rest}e{exponent:+}")
    }
}

/// Up to this value, Redis prints integers with all their digits.
const INTEGER_MAX: f64 = (i64::MAX / 2) as f64;
