//! Answers that arrive in pieces.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Answers one request with "abc", and pauses before each letter.
async fn answer(listener: TcpListener, pause: Duration) -> std::io::Result<()> {
    let (mut stream, _) = listener.accept().await?;
    let mut request = [0; 1024];
    assert_ne!(stream.read(&mut request).await?, 0);
    stream
        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n")
        .await?;
    for letter in b"abc" {
        tokio::time::sleep(pause).await;
        // The client may have given up.
        let _ = stream.write_all(&[*letter]).await;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_answer_may_take_long_as_long_as_something_comes() {
    for (pause, expected) in [(4, Some(b"abc".to_vec())), (6, None)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(answer(listener, Duration::from_secs(pause)));
        let answered = klamm_http_client::get(&address, "/metadata/backup").await;
        assert_eq!(answered.ok(), expected);
        server.await.unwrap().unwrap();
    }
}
