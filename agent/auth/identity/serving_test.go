package identity

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// handshake connects as an API client that verifies the name host.
func (p *port) handshake(host string) (tls.ConnectionState, error) {
	raw, err := p.from("10.0.0.9")(p.t.Context(), "", "")
	if err != nil {
		return tls.ConnectionState{}, err
	}
	defer func() { _ = raw.Close() }()
	c := tls.Client(raw, &tls.Config{ServerName: host, RootCAs: caPool(p.id), MinVersion: tls.VersionTLS13})
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	_, err = c.Read(make([]byte, 64))
	return c.ConnectionState(), err
}

func TestServingCertificate(t *testing.T) {
	t.Parallel()
	withMux(t, func(t *testing.T, p *port) {
		p.echo(ProtoClient)
		var hosts atomic.Pointer[[]string]
		var unavailable atomic.Bool
		hosts.Store(&[]string{"kubernetes.default.svc", "10.96.0.1"})
		unavailable.Store(true)
		changed := make(chan struct{})
		renewer := NewServingRenewer(p.id, ServingConfig{
			Hosts: func() []string { return *hosts.Load() }, Changed: changed, Logger: slog.New(slog.DiscardHandler),
			Sign: func(_ context.Context, key crypto.PublicKey) ([]byte, error) {
				if unavailable.Load() {
					return nil, errors.New("no leader")
				}
				return p.ca.SignServing(key, "n1", *hosts.Load(), time.Now())
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = renewer.Run(ctx) }()
		wantECDSA := func(when, host string) tls.ConnectionState {
			t.Helper()
			state, err := p.handshake(host)
			if err != nil {
				t.Fatalf("%s: handshake for %s: %v", when, host, err)
			}
			if _, ok := state.PeerCertificates[0].PublicKey.(*ecdsa.PublicKey); !ok {
				t.Errorf("%s: the certificate for %s has no ECDSA key", when, host)
			}
			return state
		}

		if _, err := p.handshake(ServerName); err != nil {
			t.Errorf("the CLI cannot connect before the serving certificate is issued: %v", err)
		}
		time.AfterFunc(servingWait/4, func() { unavailable.Store(false) })
		wantECDSA("while starting", "10.96.0.1")
		state := wantECDSA("after starting", ServerName)
		acceptAll := func(string, crypto.PublicKey, string) error { return nil }
		if _, err := p.id.checkPeer(state, x509.ExtKeyUsageServerAuth, ProtoNode, acceptAll); err == nil {
			t.Error("the serving certificate was accepted as a node certificate")
		}

		hosts.Store(&[]string{"kubernetes.default.svc", "192.0.2.7"})
		changed <- struct{}{}
		synctest.Wait()
		wantECDSA("after an address change", "192.0.2.7")
		time.Sleep(2 * certificateLifetime)
		wantECDSA("after two lifetimes", "kubernetes.default.svc")
	})
}
