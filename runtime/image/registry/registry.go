// Package registry is the client for container registries. It resolves references and reads blobs,
// using the given credentials and the host's registry configuration. It is built on containerd's
// resolver.
//
// Storing the results is left to the image store.
package registry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/log"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/skein-dev/skein/runtime/image"
)

// Options configures a Client.
type Options struct {
	// ConfigDir is a directory in the format of containerd's certs.d, and is read again for each
	// image. It has a subdirectory, HOST or HOST_PORT_, for each registry that needs non-default
	// settings. The subdirectory holds a hosts.toml (mirrors, plain HTTP, CAs, client certificates)
	// or, as in Docker, *.crt, *.cert and *.key files.
	ConfigDir string
	// Keys holds the node's own credentials. It may be nil.
	Keys *File
	// Dial, if set, replaces the default dialer. This also disables the address checks in guard.
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Logger *slog.Logger
}

// Client accesses registries. It is safe for concurrent use.
type Client struct {
	opt Options
	log *log.Entry
}

// New returns a Client.
func New(opt Options) *Client {
	return &Client{opt: opt, log: image.Bridge(opt.Logger)}
}

// responseHeaderTimeout limits the wait for a registry's response headers.
const responseHeaderTimeout = 30 * time.Second

// Source is one repository in a registry, with its credentials. It implements image.Fetcher.
type Source struct {
	name  reference.Named
	host  string // registry host, as in the reference
	hosts []*host
	log   *log.Entry
	close []func()
	// resolveTimeout limits the total duration of Resolve.
	resolveTimeout time.Duration
	// retryFor bounds how long Resolve retries a registry that is unreachable.
	retryFor time.Duration

	mu   sync.Mutex
	best *host // host that answered last, or nil
}

// Open prepares to read the image ref. The given keys are tried before the node's own credentials.
// Open sends no requests. The caller must close the Source.
func (c *Client) Open(ctx context.Context, ref string, keys ...Keys) (*Source, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil, &image.InvalidError{Err: fmt.Errorf("invalid image reference %q: %w", ref, err)}
	}
	s := &Source{name: reference.TagNameOnly(named), host: reference.Domain(named), log: c.log, resolveTimeout: 2 * responseHeaderTimeout, retryFor: defaultRetryFor}
	if s.hosts, err = c.hosts(log.WithLogger(ctx, c.log), s, keys); err != nil {
		return nil, fmt.Errorf("registry %s: %w", s.host, err)
	}
	return s, nil
}

// Close closes idle connections.
func (s *Source) Close() {
	for _, f := range s.close {
		f()
	}
}

// Host returns the registry host as it appears in the reference.
func (s *Source) Host() string { return s.host }

const (
	// defaultRetryFor is how long Resolve retries an unreachable registry, and initialBackoff is
	// the delay before the first retry.
	defaultRetryFor = 2 * time.Second
	initialBackoff  = 250 * time.Millisecond
)

// Resolve asks the registry for the current digest of the reference. The result's Size is the size
// of the manifest alone. Registry failures are returned as an *Error.
func (s *Source) Resolve(ctx context.Context) (image.Descriptor, error) {
	resolveCtx, cancel := context.WithTimeout(log.WithLogger(ctx, s.log), s.resolveTimeout)
	defer cancel()
	desc, err := s.resolveWithRetry(resolveCtx)
	if err != nil && resolveCtx.Err() != nil && ctx.Err() == nil {
		err = &Error{Host: s.host, Err: fmt.Errorf("no complete response within %v", s.resolveTimeout)}
	}
	return desc, err
}

func (s *Source) resolveWithRetry(ctx context.Context) (image.Descriptor, error) {
	start := time.Now()
	for backoff := initialBackoff; ; backoff *= 2 {
		desc, err := s.resolve(ctx)
		var e *Error
		if err == nil || !errors.As(err, &e) || !e.Unreachable() || time.Since(start)+max(backoff, e.After) > s.retryFor {
			return desc, err
		}
		select {
		case <-time.After(max(backoff, e.After)):
		case <-ctx.Done():
			return desc, err
		}
	}
}

func (s *Source) resolve(ctx context.Context) (out image.Descriptor, err error) {
	caps := docker.HostCapabilityPull | docker.HostCapabilityResolve
	if _, pinned := s.name.(reference.Digested); pinned {
		caps = docker.HostCapabilityPull // any mirror will do, because the digest is verified
	}
	err = s.tryHosts(ctx, caps, func(ctx context.Context, e *session) error {
		_, desc, err := e.resolver.Resolve(ctx, s.name.String())
		if err != nil {
			return err
		}
		if err := desc.Digest.Validate(); err != nil || desc.Digest.Algorithm() != digest.SHA256 {
			return &Error{Host: s.host, Reason: "response has no SHA-256 digest"}
		}
		if strings.HasPrefix(desc.MediaType, "text/html") {
			return &Error{Host: s.host, Err: errors.New("received an HTML page instead of an image manifest")}
		}
		out = image.Descriptor{Digest: desc.Digest.String(), MediaType: desc.MediaType, Size: desc.Size}
		return nil
	})
	return out, err
}

// tryHosts calls fn for each host until one succeeds. It starts with the host that answered last,
// then tries the mirrors and finally the registry. If all fail, it returns the registry's error,
// because a mirror need not have every image.
func (s *Source) tryHosts(ctx context.Context, caps docker.HostCapabilities, fn func(context.Context, *session) error) error {
	s.mu.Lock()
	best := s.best
	s.mu.Unlock()
	var order []*host
	for _, h := range s.hosts {
		if h.Capabilities.Has(caps) {
			order = append(order, h)
		}
	}
	if len(order) == 0 {
		return &Error{Host: s.host, Reason: "no usable host in the node's registry configuration"}
	}
	last := order[len(order)-1]
	slices.SortStableFunc(order, func(a, b *host) int { return rank(b, best) - rank(a, best) })
	var finalErr error
	for _, h := range order {
		err := h.try(ctx, fn)
		if err == nil {
			s.prefer(h)
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
		if h == last {
			finalErr = err
		}
		s.log.WithError(err).WithField("host", h.Host).Debug("host cannot serve the image")
	}
	return finalErr
}

func rank(h, best *host) int {
	if h == best {
		return 1
	}
	return 0
}

func (s *Source) prefer(h *host) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.best = h
}

// Avoid makes the next request start with another host, if there is one. It is called after an
// interrupted or corrupt transfer.
func (s *Source) Avoid() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.hosts, s.best); i >= 0 {
		s.best = s.hosts[(i+1)%len(s.hosts)]
	}
}

// Reject calls Avoid. It implements image.Rejecter.
func (s *Source) Reject(image.Descriptor) { s.Avoid() }
