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

	"github.com/skein-dev/skein/internal/passwords"
	"github.com/skein-dev/skein/internal/route"
)

// A secret is a compiled Secret.
type secret struct {
	data map[string][]byte
	cert *tls.Certificate // the last valid certificate under this key, or nil
	// The password hashes in both formats of route.BasicAuth, parsed on first use.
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
	if old != nil {
		sec.cert = old.cert
	}
	if crt, priv := config.Data["tls.crt"], config.Data["tls.key"]; crt != nil || priv != nil {
		if cert, err := tls.X509KeyPair(crt, priv); err != nil {
			log.Warn("ignoring invalid certificate", "err", err)
		} else {
			sec.cert = &cert
		}
	}
	return sec
}

// keepCertificates records the current certificate of each host that the changes may leave without
// one. The caller holds s.mu.
func (s *Server) keepCertificates(hosts map[string]*host, secrets map[string]*secret) {
	for name, h := range hosts {
		if old := s.hosts[name]; h != nil && old != nil && h.config.Certificate != "" {
			h.previous = s.certificateOf(old)
		}
	}
	for key, sec := range secrets {
		if old := s.secrets[key]; sec == nil && old != nil && old.cert != nil {
			// Certificates are rarely deleted, so one scan is cheaper than an index.
			for _, h := range s.hosts {
				h.previous = s.certificateOf(h)
			}
			return
		}
	}
}

// certificateOf returns the host's own certificate, or nil. The caller holds s.mu.
func (s *Server) certificateOf(h *host) *tls.Certificate {
	if sec := s.secrets[h.config.Certificate]; sec != nil && sec.cert != nil {
		return sec.cert
	}
	return h.previous
}

func (s *Server) hasCertificate(h *host) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.certificateOf(h) != nil
}

func (s *Server) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if h, ok := route.Lookup(s.hosts, route.HostName(hello.ServerName)); ok {
		if cert := s.certificateOf(h); cert != nil {
			return cert, nil
		}
	}
	if sec := s.secrets[s.settings.Load().DefaultCertificate]; sec != nil && sec.cert != nil {
		return sec.cert, nil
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

// answerChallenge responds to a request for a pending HTTP-01 challenge. Other tokens are left to
// the rules, because an application may run its own ACME client.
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
