package router

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/skein-dev/skein/internal/network/passwords"
	"github.com/skein-dev/skein/internal/network/route"
)

// A secret is a compiled Secret.
type secret struct {
	data map[string][]byte
	// cert returns nil if data has no valid key pair. The key pair is parsed on first use. This
	// keeps Apply fast, and avoids parsing an unvalidated key in a Secret that is only used for
	// passwords.
	cert func() *tls.Certificate
	// htpasswd and userMap return the password hashes in the two formats of route.BasicAuth. Each
	// is parsed on first use.
	htpasswd, userMap func() *userSet
}

func (s *Server) compileSecret(key string, config *Secret, old *secret) *secret {
	if old != nil && maps.EqualFunc(old.data, config.Data, bytes.Equal) {
		return old
	}
	log := s.log.With("secret", key)
	sec := &secret{
		data:     config.Data,
		htpasswd: sync.OnceValue(func() *userSet { return newUserSet(log, passwords.Split(config.Data["auth"])) }),
		userMap:  sync.OnceValue(func() *userSet { return newUserSet(log, config.Data) }),
	}
	sec.cert = sync.OnceValue(func() *tls.Certificate {
		cert, err := tls.X509KeyPair(config.Data["tls.crt"], config.Data["tls.key"])
		if err != nil {
			log.Warn("ignoring invalid certificate", "err", err)
			return nil
		}
		return &cert
	})
	return sec
}

func (s *Server) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	var own *secret
	s.mu.RLock()
	if h, _ := s.lookup(connOf(hello.Context()).scope, route.HostName(hello.ServerName)); h != nil {
		own = s.secrets[h.config.Certificate]
	}
	fallback := s.secrets[s.settings.Load().DefaultCertificate]
	s.mu.RUnlock()
	for _, sec := range [...]*secret{own, fallback} {
		if sec != nil && sec.cert() != nil {
			return sec.cert(), nil
		}
	}
	return nil, errors.New("no certificate for this name and no default certificate")
}

func (s *Server) newTLSConfig() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"h2", "http/1.1"},
		GetCertificate: s.getCertificate,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if !slices.Equal(hello.SupportedProtos, []string{acmez.ACMETLS1Protocol}) {
				return nil, nil
			}
			c := s.challengeFor(route.HostName(hello.ServerName))
			if c == nil {
				return nil, errors.New("no pending ACME challenge for this name")
			}
			cert, err := c.certificate()
			if err != nil {
				return nil, err
			}
			// http.Server closes a connection with this protocol after the handshake.
			return &tls.Config{
				MinVersion:             tls.VersionTLS12,
				NextProtos:             []string{acmez.ACMETLS1Protocol},
				Certificates:           []tls.Certificate{*cert},
				SessionTicketsDisabled: true,
			}, nil
		},
	}
}

// A challenge is a compiled Challenge.
type challenge struct {
	Challenge
	certificate func() (*tls.Certificate, error) // for TLS-ALPN-01
}

func compileChallenge(name string, config *Challenge, _ *challenge) *challenge {
	return &challenge{*config, sync.OnceValues(func() (*tls.Certificate, error) {
		return acmez.TLSALPN01ChallengeCert(acme.Challenge{
			Identifier:       acme.Identifier{Type: "dns", Value: name},
			KeyAuthorization: config.KeyAuthorization,
		})
	})}
}

func (s *Server) challengeFor(name string) *challenge {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.challenges[name]
}

// answerChallenge responds to a request for a pending HTTP-01 challenge, and reports whether it
// did. Requests for other tokens are routed normally, because an application may run its own ACME
// client.
func (x *exchange) answerChallenge() bool {
	token, ok := strings.CutPrefix(x.in.URL.Path, "/.well-known/acme-challenge/")
	if !ok {
		return false
	}
	c := x.server.challengeFor(x.hostName)
	if c == nil || c.Token != token {
		return false
	}
	x.Header().Set("Content-Type", "text/plain")
	x.Header().Set("Cache-Control", "no-store")
	x.WriteHeader(http.StatusOK)
	_, _ = io.WriteString(x, c.KeyAuthorization) // the CA reports a failed validation
	return true
}
