//! Ann removes the pen on her laptop while she adds a cup on her phone. The cart keeps both changes.
//!
//! Start `gramme dev`, and then `cargo run -p gramme-client --example cart`.

use gramme_client::{Bucket, Client, Error, Options};
use std::collections::BTreeMap;

/// Items by line id. A removed line stays as `None`, so that merging with another sibling cannot bring it back.
type Cart = BTreeMap<String, Option<String>>;

fn merge(mut a: Cart, b: Cart) -> Cart {
    for (line, item) in b {
        a.entry(line).and_modify(|old| *old = old.take().filter(|_| item.is_some())).or_insert(item);
    }
    a
}

fn with(mut cart: Cart, line: &str, item: Option<&str>) -> Option<Cart> {
    cart.insert(line.to_string(), item.map(str::to_string));
    Some(cart)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let nodes = ["http://127.0.0.1:7400", "http://127.0.0.1:7410", "http://127.0.0.1:7420"];
    let carts = Bucket::new(&Client::connect(&nodes, Options::default()).await?, "carts").merge(merge);
    carts.replace("ann", &Cart::from([("line 1".to_string(), Some("pen".to_string()))])).await?;

    let laptop = carts.update("ann", |cart| with(cart.unwrap_or_default(), "line 1", None));
    let phone = carts.update("ann", |cart| with(cart.unwrap_or_default(), "line 2", Some("cup")));
    tokio::try_join!(laptop, phone)?;

    let cart = carts.get("ann").await?.unwrap_or_default();
    println!("the cart has {:?}", cart.into_values().flatten().collect::<Vec<_>>());
    Ok(())
}
