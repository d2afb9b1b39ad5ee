//! Rejects a method that a path does not support, and suggests the one that was probably meant. For example, curl sends POST when given a
//! body and no method.

use super::problem::Problem;
use super::routes;
use axum::http::{Method, StatusCode, Uri};

/// Handles a request whose path exists but does not support its method.
pub(super) async fn refuse(method: Method, uri: Uri) -> Problem {
    let routes = routes::at(uri.path());
    let detail = match routes.first().and_then(|route| meant(&method, route.path)) {
        Some(meant) => format!("this path does not accept {method}: {meant}"),
        None => {
            let allowed: Vec<&str> = routes.iter().map(|route| route.method.as_str()).collect();
            format!("this path accepts {}, not {method}", allowed.join(" and "))
        }
    };
    Problem::refused(StatusCode::METHOD_NOT_ALLOWED, "unknown_method", detail)
}

/// Returns what to use instead of an unsupported method on this kind of path.
fn meant(method: &Method, path: &str) -> Option<&'static str> {
    Some(match (path, method.as_str()) {
        ("/v1/buckets/{bucket}", "POST" | "PATCH") => "use PUT to change a bucket's settings",
        ("/v1/buckets/{bucket}", "DELETE") => {
            "POST to /v1/buckets/BUCKET/remove deletes a bucket's keys and settings"
        }
        ("/v1/users/{user}", "PATCH") => "use POST to add or change a user",
        ("/v1/users/{user}", "DELETE") => "POST to /v1/users/USER/remove removes a user",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_hint_is_for_a_method_that_its_path_accepts() {
        for route in routes::ROUTES {
            assert_eq!(meant(&route.method, route.path), None, "{} {}", route.method, route.path);
        }
    }
}
