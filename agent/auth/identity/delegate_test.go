package identity

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

func TestHandOffAuthenticatesBothNodes(t *testing.T) {
	for name, tt := range map[string]struct {
		client   func(p *port) Delegation
		server   func(p *port) Delegation // defaults to that of n1
		accepted bool
	}{
		"enrolled node":           {client: func(p *port) Delegation { return p.node("n2").Delegation() }, accepted: true},
		"node without the volume": {client: func(p *port) Delegation { return p.node("n3").Delegation() }},
		"node of another cluster": {client: func(p *port) Delegation {
			other := newCluster(p.t, "c1").node("n2")
			p.enroll("n2", Fingerprint(other.Public()))
			d := other.Delegation()
			d.CA = p.id.ca.Raw
			return d
		}},
		"earlier key of the node": {client: func(p *port) Delegation {
			defer p.node("n2")
			return p.node("n2").Delegation()
		}},
		"certificate without its key": {client: func(p *port) Delegation {
			d := p.node("n2").Delegation()
			d.Key = newKey(p.t)
			return d
		}},
		"client of another generation": {client: func(p *port) Delegation {
			d := p.node("n2").Delegation()
			d.ALPN += Generation{Number: 1, Lineage: "1.x"}.suffix()
			return d
		}},
		"process of another generation": {
			client: func(p *port) Delegation { return p.node("n2").Delegation() },
			server: func(p *port) Delegation {
				d := p.id.Delegation()
				d.ALPN += Generation{Number: 1, Lineage: "1.x"}.suffix()
				return d
			},
		},
		"another node at the address": {
			client: func(p *port) Delegation { return p.node("n2").Delegation() },
			server: func(p *port) Delegation { return p.node("n3").Delegation() },
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMux(t, func(t *testing.T, p *port) {
				only := func(want string) Verify {
					return func(name string, key crypto.PublicKey, proto string) error {
						if name != want {
							return errors.New("unexpected node")
						}
						return p.verify(name, key, proto)
					}
				}
				client := tt.client(p)
				server := p.id.Delegation()
				if tt.server != nil {
					server = tt.server(p)
				}
				p.mux.SetHandOff(func(raw net.Conn, received []byte) error {
					conn, err := server.Accept(t.Context(), raw, received, only("n2"))
					if err == nil {
						_, err = io.WriteString(conn, "hello "+conn.Peer())
					}
					return err
				})
				raw, err := p.from("10.0.0.2")(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				defer raw.Close()
				raw.SetDeadline(time.Now().Add(time.Minute))
				got, err := io.ReadAll(tls.Client(raw, client.config(x509.ExtKeyUsageServerAuth, only("n1"))))
				if tt.accepted && string(got) != "hello n2" || !tt.accepted && len(got) > 0 {
					t.Errorf("got %q, %v; want the connection to be accepted: %v", got, err, tt.accepted)
				}
			})
		})
	}
}
