//! Tests TFTP and HTTP, and what the loaders are told.

use std::net::SocketAddr;

use muster_netboot::{Boot, Linux, Stage, routes};
use muster_testkit::pxe::{Client, Machine, SERVER};

use super::{ONE, TWO, World, call, content, fetch, output, url};
use crate::{config_of, linux, mac_of};

#[test]
fn curl_and_tftp_get_the_files() {
    let world = World::new(&config_of(1));
    let (kernel, by_tftp) = (content("vmlinuz"), format!("tftp://{SERVER}/vmlinuz"));
    let curl = |arguments: &[&str]| output("curl", &[&["-sS"], arguments].concat());
    for options in [&["--tftp-blksize", "9000"][..], &["--tftp-no-options"]] {
        assert!(curl(&[options, &[&by_tftp]].concat()) == kernel);
    }
    let copy = world.host.folder.path().join("copy");
    output("tftp", &["-m", "binary", &SERVER.to_string(), "-c", "get", "vmlinuz", copy.to_str().unwrap()]);
    assert!(fs_err::read(&copy).unwrap() == kernel);
    let by_http = url("/files/vmlinuz");
    assert!(curl(&[&by_http]) == kernel);
    for (range, part) in [("10-19", &kernel[10..20]), ("500-", &kernel[500..]), ("-7", &kernel[kernel.len() - 7..])] {
        assert!(curl(&["-r", range, &by_http]) == part, "{range}");
    }
    assert_eq!(curl(&["-r", "999999-", "-w", "%{http_code}", &by_http]), b"416");
    assert!(String::from_utf8(curl(&["-I", &by_http])).unwrap().contains(&format!("Content-Length: {}", kernel.len())));
    fs_err::write(&copy, &kernel[..1234]).unwrap();
    curl(&["-C", "-", "-o", copy.to_str().unwrap(), &by_http]);
    assert!(fs_err::read(&copy).unwrap() == kernel);
}

#[test]
fn nothing_else_in_the_folder_is_served_and_nothing_is_written() {
    let world = World::new(&config_of(1));
    world.host.put("image", b"only by HTTP");
    for name in ["../config.json", "config.json", "image", "", ".."] {
        assert!(fetch(ONE, name).unwrap_err().to_string().starts_with("file not found"), "{name}");
    }
    for path in ["/files/../config.json", "/files/..%2fconfig.json", "/files/..", "/config.json", "/"] {
        assert_eq!(call(ONE, "GET", path, b"").0, 404, "{path}");
    }
    assert_eq!(call(ONE, "PUT", "/files/vmlinuz", b"").0, 404);
    let (socket, mut reply) = (ONE.udp_socket().unwrap(), [0; 4]);
    socket.set_read_timeout(None).unwrap();
    socket.send_to(b"\0\x02vmlinuz\0octet\0", (SERVER, 69)).unwrap();
    socket.recv(&mut reply).unwrap();
    assert_eq!(reply, [0, 5, 0, 2]);
}

#[test]
fn block_numbers_roll_over_and_a_full_last_block_is_followed_by_an_empty_one() {
    let world = World::new(&config_of(1));
    let long = content("vmlinuz").repeat(7)[..8 * 66_000].to_vec();
    world.host.put("vmlinuz", &long);
    assert!(output("curl", &["-sS", "--tftp-blksize", "8", &format!("tftp://{SERVER}/vmlinuz")]) == long);
    for length in [0, 1468 * 4, 1468 * 5] {
        world.host.put("initrd", &long[..length]);
        let mut file = Vec::new();
        ONE.tftp("initrd", 4, &mut file).unwrap();
        assert!(file == long[..length], "{length}");
    }
}

#[test]
fn lost_blocks_of_a_window_are_sent_again() {
    let _world = World::new(&config_of(1));
    let socket = ONE.udp_socket().unwrap();
    socket.set_read_timeout(None).unwrap();
    let receive = || -> (u8, SocketAddr) {
        let mut head = [0; 4];
        let (_, peer) = socket.recv_from(&mut head).unwrap();
        (head[3], peer)
    };
    socket.send_to(b"\0\x01vmlinuz\0octet\0windowsize\x003\0timeout\x00255\0", (SERVER, 69)).unwrap();
    let (_, peer) = receive();
    // Repeating the second acknowledgement reports a loss once; the third copy is ignored.
    for (acknowledged, blocks) in [(&[0][..], [1, 2, 3]), (&[2], [3, 4, 5]), (&[2], [3, 4, 5]), (&[2, 1, 5], [6, 7, 8])]
    {
        for block in acknowledged {
            socket.send_to(&[0, 4, 0, *block], peer).unwrap();
        }
        assert_eq!([receive().0, receive().0, receive().0], blocks);
    }
}

#[test]
fn a_query_for_the_size_and_absent_optional_files_are_no_failure() {
    let world = World::new(&config_of(1));
    ONE.lease(Client::Uefi);
    let (socket, mut reply) = (ONE.udp_socket().unwrap(), [0; 64]);
    socket.set_read_timeout(None).unwrap();
    socket.send_to(b"\0\x01shimx64.efi\0octet\0tsize\x000\0", (SERVER, 69)).unwrap();
    let (length, peer) = socket.recv_from(&mut reply).unwrap();
    assert_eq!(reply[..length], *format!("\0\x06tsize\0{}\0", content("shimx64.efi").len()).as_bytes());
    socket.send_to(b"\0\x05\0\x08User aborted the transfer\0", peer).unwrap();
    fetch(ONE, "revocations_sku.efi").unwrap_err();
    let status = world.of(ONE);
    assert_eq!((status.stage, status.observed.failed_transfer), (Some(Stage::LoaderRequested), None));
    assert_eq!(world.explain_after(ONE, 0).remedy, None);
}

#[test]
fn both_loaders_get_all_initrds_and_the_arguments() {
    type Fetch = fn(Machine, &mut Vec<u8>) -> std::io::Result<()>;
    let mut config = config_of(2);
    let arguments = vec!["url=http://{server}/a  ip={address}".to_owned(), "x=\"it's so\" --- quiet".to_owned()];
    config.machines[0].boot = Boot::Linux(Linux { arguments, ..linux() });
    let world = World::new(&config);
    let script = call(ONE, "GET", &routes::ipxe_script(mac_of(ONE)), b"").1;
    let expected = "/files/vmlinuz initrd=initrd initrd=extra url=http://10.93.0.1:8080/a ip=10.93.1.1 x=\"it's so\" \
                    muster.server=10.93.0.1:8080 muster.mac=52:54:00:93:01:01 --- quiet || goto failed\n";
    assert!(script.contains(expected), "{script}");
    let grub = String::from_utf8(fetch(ONE, "/grub/grub.cfg").unwrap()).unwrap();
    assert!(grub.contains(r"'ip=10.93.1.1' 'x=it'\''s so' 'muster.server=10.93.0.1:8080'"), "{grub}");
    let loaders: [(Fetch, &[&str]); 2] =
        [(Machine::boot_with_grub, &["shimx64.efi", "grubx64.efi"]), (Machine::boot_with_ipxe, &["shimx64.efi"])];
    for (boot, names) in loaders {
        let mut files = Vec::new();
        boot(TWO, &mut files).unwrap();
        assert!(
            files
                == names
                    .iter()
                    .chain(&["vmlinuz", "initrd", "extra"])
                    .flat_map(|name| content(name))
                    .collect::<Vec<_>>()
        );
        world.reaches(TWO, Stage::InitramfsSent);
    }
}
