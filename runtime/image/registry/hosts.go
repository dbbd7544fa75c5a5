package registry

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/distribution/reference"
)

// host is a server that may have an image: the registry or one of its mirrors.
type host struct {
	docker.RegistryHost
	source *Source
	keys   []Keys

	mu            sync.Mutex
	sessions      []*session   // one per credential tried so far
	keyring       []credential // in the order to try; the last is anonymous
	keyringLoaded bool         // set at the first challenge, when keyring is loaded
	lookupErr     error        // error from credential helpers
	first         int          // index of the last session that succeeded
}

// session accesses a host with one credential.
type session struct {
	resolver remotes.Resolver
	fetcher  remotes.Fetcher
}

// credential returns credential i. Credentials are looked up on first use, because public images
// need none.
func (h *host) credential(ctx context.Context, i int) credential {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.keyringLoaded {
		h.keyring, h.lookupErr = find(ctx, h.keys, h.Host, reference.Path(h.source.name))
		h.keyring = append(h.keyring, credential{})
		h.keyringLoaded = true
	}
	return h.keyring[min(i, len(h.keyring)-1)]
}

// session returns the session for credential i. Session 0 always exists; the others exist only
// after the host has requested credentials.
func (h *host) session(i int) (*session, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.sessions) <= i {
		n := len(h.sessions)
		registryHost := h.RegistryHost
		registryHost.Authorizer = newAuthorizer(h.Host, h.Client, h.Header, func(ctx context.Context) credential { return h.credential(ctx, n) })
		e := &session{resolver: docker.NewResolver(docker.ResolverOptions{
			Hosts:   func(string) ([]docker.RegistryHost, error) { return []docker.RegistryHost{registryHost}, nil },
			Headers: http.Header{"User-Agent": {"skein"}},
		})}
		var err error
		if e.fetcher, err = e.resolver.Fetcher(context.Background(), h.source.name.String()); err != nil {
			return nil, err
		}
		h.sessions = append(h.sessions, e)
	}
	return h.sessions[i], nil
}

// credentialState returns the number of credentials, the index to try first, and any error from
// looking them up.
func (h *host) credentialState() (n, first int, lookupErr error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(1, len(h.keyring)), h.first, h.lookupErr
}

// try calls fn with each credential in turn until the host accepts one. It also moves on after a
// 404, which many registries return for images that the client may not access.
func (h *host) try(ctx context.Context, fn func(context.Context, *session) error) error {
	var finalErr *Error
	_, first, _ := h.credentialState()
	for tried := 0; ; tried++ {
		n, _, lookupErr := h.credentialState()
		if tried == n {
			if lookupErr != nil && finalErr.Denied() {
				// The credential lookup failed, so the denial does not prove that this node has no
				// access.
				return &Error{Host: finalErr.Host, Reason: "authentication required", Err: lookupErr}
			}
			return finalErr
		}
		i := (first + tried) % n
		e, err := h.session(i)
		if err != nil {
			return err
		}
		ctx, recorder := withErrorRecorder(ctx)
		if err = fn(ctx, e); err == nil {
			h.mu.Lock()
			h.first = i
			h.mu.Unlock()
			return nil
		}
		err = h.source.explain(ctx, recorder, err)
		var registryErr *Error
		if !errors.As(err, &registryErr) || !registryErr.Denied() && !registryErr.Missing() {
			return err
		}
		if finalErr == nil || finalErr.Denied() && registryErr.Missing() && i < n-1 { // a 404 with credentials is more informative than a denial
			finalErr = registryErr
		}
	}
}

// hosts returns the hosts to try for an image: the mirrors in their configured order, then the
// registry.
func (c *Client) hosts(ctx context.Context, s *Source, keys []Keys) ([]*host, error) {
	if c.opt.Keys != nil {
		own, err := c.opt.Keys.load()
		if err != nil {
			return nil, err
		}
		keys = append(slices.Clone(keys), own)
	}
	policy := &transportPolicy{source: s, dial: c.opt.Dial}
	options := config.HostOptions{UpdateClient: policy.configureClient}
	if c.opt.ConfigDir != "" {
		options.HostDir = config.HostDirFromRoot(filepath.Clean(c.opt.ConfigDir))
	}
	found, err := config.ConfigureHosts(ctx, options)(s.host)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, errors.New("no usable host in the node's registry configuration")
	}
	configured := c.configured(s.host)
	var hosts []*host
	for _, h := range found {
		policy.addHost(h, configured)
		client := *h.Client
		client.Transport = &recordingTransport{host: s.host, base: manifestTransport{h.Client.Transport}}
		h.Client = &client
		hosts = append(hosts, &host{RegistryHost: h, source: s, keys: keys})
	}
	return hosts, nil
}

// configured reports whether a registry has a configuration directory.
func (c *Client) configured(host string) bool {
	if c.opt.ConfigDir == "" {
		return false
	}
	_, err := config.HostDirFromRoot(filepath.Clean(c.opt.ConfigDir))(host)
	return err == nil
}
