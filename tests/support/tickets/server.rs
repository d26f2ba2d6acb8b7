// The same as server.c.
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

#[inline(never)]
fn next_ticket(lock: &Mutex<u64>, is_racy: bool) -> u64 {
    let mut last = lock.lock().unwrap();
    let ticket = *last + 1;
    if is_racy {
        drop(last); // the window
        last = lock.lock().unwrap();
    }
    *last = ticket;
    ticket
}

fn main() {
    let words: Vec<String> = std::env::args().collect();
    let door = TcpListener::bind(format!("{}:{}", words[1], words[2])).unwrap();
    let (lock, is_racy) = (Arc::new(Mutex::new(0)), words[4] == "racy");
    for mut client in door.incoming().flatten() {
        let lock = lock.clone();
        std::thread::spawn(move || {
            while client.read_exact(&mut [0]).is_ok() {
                let _ = client.write_all(format!("{}\n", next_ticket(&lock, is_racy)).as_bytes());
            }
        });
    }
}
