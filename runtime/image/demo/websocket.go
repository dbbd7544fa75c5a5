package main

import (
	"bufio"
	"net"
	"net/http"

	"golang.org/x/net/websocket"
)

// maxMessage is the size of the largest WebSocket message that is echoed.
const maxMessage = 1 << 20

// A message is a text or binary WebSocket message.
type message struct {
	data []byte
	kind byte
}

var messages = websocket.Codec{
	Marshal: func(v any) ([]byte, byte, error) { return v.(*message).data, v.(*message).kind, nil },
	Unmarshal: func(data []byte, kind byte, v any) error {
		*v.(*message) = message{data, kind}
		return nil
	},
}

// echoWebSocket sends each message back. It accepts clients from any origin.
func echoWebSocket(w http.ResponseWriter, r *http.Request) {
	websocket.Server{Handler: func(conn *websocket.Conn) {
		conn.MaxPayloadBytes = maxMessage
		var m message
		for messages.Receive(conn, &m) == nil {
			if messages.Send(conn, &m) != nil {
				return
			}
		}
	}}.ServeHTTP(w, r)
}

// Hijack implements http.Hijacker, which package websocket requires.
func (r *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	r.status = http.StatusSwitchingProtocols
	return http.NewResponseController(r.ResponseWriter).Hijack()
}
