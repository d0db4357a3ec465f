//! Two headquarters nodes that hold everything, and shops that hold their own data and can only dial out.

use polyarch_cli::ReservedPorts;

use crate::support::placements::HELD_WITHIN;
use crate::support::{BINARY, Cluster, eventually, finish};

const HEADQUARTERS: [u32; 2] = [1, 2];

fn name(shop: u32) -> String {
    format!("shop-{shop:02}")
}

fn marker(shop: u32) -> String {
    format!("Qz7-marker-of-{shop:02}")
}

fn start(shops: &[u32]) -> Cluster {
    let mut cluster = Cluster::prepare(2 + shops.len() as u32);
    let address = |text: String| text.parse().unwrap();
    let headquarters = HEADQUARTERS.map(|id| address(cluster.address(id)));
    let unreachable = address(cluster.unused_address());
    for id in cluster.server_ids() {
        let listen = address(cluster.address(id));
        let is_shop = shops.contains(&id);
        cluster.permit(id, &if is_shop { name(id) } else { "shop-*".to_owned() });
        cluster.node(id).place(listen, if is_shop { unreachable } else { listen }, &headquarters);
        cluster.node(id).found();
        cluster.node(id).serve();
        if id == 2 {
            eventually("node 2 to be a member", HELD_WITHIN, || cluster.status(1)?["peers"].get(0).map(drop));
            cluster.at(1, "topology set star --hubs 1,2").ok();
        }
    }
    cluster.wait_until_equal(&cluster.server_ids(), HELD_WITHIN);
    cluster
}

fn each_shop_has_only_its_own_data(count: u32) {
    let shops: Vec<u32> = (3..3 + count).collect();
    let mut cluster = start(&shops);
    cluster.at(1, "keyspace create catalogue --kind lww").ok();
    cluster.at(1, "put catalogue apples 2.50").ok();
    for &shop in &shops {
        cluster.at(1, &format!("placement create {}", name(shop))).ok();
        cluster.at(1, &format!("keyspace create orders --kind lww --placement {}", name(shop))).ok();
    }
    for &shop in &shops {
        let placement = name(shop);
        cluster.wait_until_equal_in(&placement, &[1, 2, shop]);
        cluster.at(shop, &format!("put orders first {} --placement {placement}", marker(shop))).ok();
        cluster.at(shop, &format!("keyspace pin orders {shop} --placement {placement}")).ok();
    }
    cluster.wait_until_equal(&cluster.server_ids(), HELD_WITHIN);
    for &shop in &shops {
        cluster.wait_until_equal_in(&name(shop), &[1, 2, shop]);
        for id in HEADQUARTERS {
            let read = cluster.at(id, &format!("get orders first --placement {}", name(shop)));
            assert_eq!(read.ok().text().trim(), marker(shop));
        }
        assert_eq!(cluster.at(shop, "get catalogue apples").ok().text().trim(), "2.50");
        let stored: Vec<_> = shops.iter().filter(|other| cluster.has_on_disk(shop, &marker(**other))).collect();
        assert_eq!(stored, [&shop]);
    }
    assert_eq!(cluster.polyarch(["alarms", "--json", "--node", &cluster.address(1)]).ok().text(), "");

    // An owner that has restarted needs a response from all holders, but from no other shop.
    let (&shop, others) = shops.split_first().unwrap();
    others[..shops.len() / 3].iter().for_each(|closed| cluster.node(*closed).kill());
    cluster.node(shop).kill();
    cluster.node(shop).serve();
    let swap = format!("put orders first paid --if-value {} --placement {} --timeout 60s", marker(shop), name(shop));
    cluster.at(shop, &swap).ok();
    eventually("the order to reach headquarters", HELD_WITHIN, || {
        (cluster.at(2, &format!("get orders first --placement {}", name(shop))).text().trim() == "paid").then_some(())
    });
}

#[test]
fn three_shops_have_only_their_own_data() {
    each_shop_has_only_its_own_data(3);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs all cores"]
    fn thirty_shops_have_only_their_own_data() {
        each_shop_has_only_its_own_data(30);
    }

    #[test]
    #[ignore = "long, and needs bash"]
    fn the_example_keeps_the_orders_of_each_shop_apart() {
        let ports = ReservedPorts::reserve(4).unwrap();
        let mut example = std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/shops/run.sh"));
        example.env("POLYARCH", BINARY).arg(ports.base().to_string());
        let text = finish(example, b"").ok().text();
        assert_eq!(text.matches("reads the price: 2.50").count(), 3, "{text}");
        assert!(text.contains("stores: shop-1 shop-2 shop-3\n") && text.contains("shop-2 stores: shop-2\n"), "{text}");
        assert!(text.ends_with("1001\t3 apples at shop-3\n1002\twritten offline\n"), "{text}");
    }
}
