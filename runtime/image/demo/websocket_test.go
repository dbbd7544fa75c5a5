package main

import (
	"io"
	"log"
	"net/http/httptest"
	"testing"

	"golang.org/x/net/websocket"
)

func TestWebSocketEcho(t *testing.T) {
	t.Parallel()
	web := httptest.NewServer((&server{role: &role{}, log: log.New(io.Discard, "", 0)}).handler())
	defer web.Close()
	conn, err := websocket.Dial("ws://"+web.Listener.Addr().String()+"/ws", "", web.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, want := range []message{{[]byte("hello"), websocket.TextFrame}, {[]byte{0, 255}, websocket.BinaryFrame}} {
		var got message
		if err := messages.Send(conn, &want); err != nil {
			t.Fatal(err)
		}
		if err := messages.Receive(conn, &got); err != nil || string(got.data) != string(want.data) || got.kind != want.kind {
			t.Errorf("echo = %v, %v; want %v", got, err, want)
		}
	}
}
