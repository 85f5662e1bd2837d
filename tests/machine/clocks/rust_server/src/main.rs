//! A server that makes its system calls without libc, through rustix.
//!
//! It answers each line, which is a number of milliseconds, after it has waited that long twice: once in tokio
//! and once in rustix. The answer is how many milliseconds that took.

use std::io::Result;
use std::time::{Duration, Instant};

use rustix::event::{poll, Timespec};
use rustix::net::sockopt::{self, Timeout};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

fn configure(stream: &TcpStream) -> Result<()> {
    let minute = Duration::from_secs(60);
    sockopt::set_tcp_nodelay(stream, true)?;
    sockopt::set_tcp_keepidle(stream, minute)?;
    sockopt::set_tcp_user_timeout(stream, 60_000)?;
    sockopt::set_socket_timeout(stream, Timeout::Recv, Some(minute))?;
    assert!(sockopt::tcp_nodelay(stream)?);
    assert_eq!(sockopt::tcp_keepidle(stream)?, minute);
    assert_eq!(sockopt::tcp_user_timeout(stream)?, 60_000);
    assert_eq!(sockopt::socket_timeout(stream, Timeout::Recv)?, Some(minute));
    Ok(())
}

async fn serve(mut stream: TcpStream) -> Result<()> {
    configure(&stream)?;
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader).lines();
    while let Some(line) = lines.next_line().await? {
        let delay = Duration::from_millis(line.parse().unwrap());
        let timeout = Timespec::try_from(delay).unwrap();
        let started = Instant::now();
        tokio::time::sleep(delay).await;
        tokio::task::spawn_blocking(move || poll(&mut [], Some(&timeout))).await??;
        writer.write_all(format!("{}\n", started.elapsed().as_millis()).as_bytes()).await?;
    }
    Ok(())
}

async fn accept_forever() -> Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(async { serve(stream).await.unwrap() });
    }
}

fn main() -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(accept_forever())
}
