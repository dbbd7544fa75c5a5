// Package registry owns the way to registries: it finds what a name means there
// and reads blobs, with the credentials that are given, by the rules that the
// machine's administrator has written down. It stands on containerd's resolver.
//
// What is kept of it all is the image store's affair.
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

// Options are what a Client needs.
type Options struct {
	// ConfigDir has a folder for each registry that is not simply reached by
	// https: HOST or HOST_PORT_ with a hosts.toml (mirrors, plain http, CAs,
	// client certificates) or, as docker has it, with *.crt, *.cert and *.key.
	// It is containerd's certs.d, and read anew for each image.
	ConfigDir string
	// Keys are this machine's own credentials; nil: none.
	Keys *File
	// Dial connects to a registry in the place of this package, which then cannot
	// refuse any address. nil: the network, see guard.
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Logger *slog.Logger
}

// A Client reaches registries. All its methods may be called at the same time.
type Client struct {
	opt Options
	log *log.Entry
}

// New returns a Client.
func New(opt Options) *Client {
	return &Client{opt: opt, log: image.Bridge(opt.Logger)}
}

// headerWait bounds how long a registry may think before it answers.
const headerWait = 30 * time.Second

// A Source is one repository of one registry, with the credentials to it. It is
// an image.Fetcher.
type Source struct {
	name  reference.Named
	host  string // of the registry, as the name has it
	hosts []*host
	log   *log.Entry
	close []func()
	// patience bounds how long it may take to learn what a name means.
	patience time.Duration
	// retryFor bounds how long Resolve retries a registry that is unreachable.
	retryFor time.Duration

	mu   sync.Mutex
	best *host // that answered last; nil: none has
}

// Open prepares to read the image that ref names. The credentials that the
// machine has come after those given. Nothing is asked of the registry yet.
// Close the Source after use.
func (c *Client) Open(ctx context.Context, ref string, keys ...Keys) (*Source, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil, &image.InvalidError{Err: fmt.Errorf("%q is no reference to an image: %w", ref, err)}
	}
	s := &Source{name: reference.TagNameOnly(named), host: reference.Domain(named), log: c.log, patience: 2 * headerWait, retryFor: hiccup}
	if s.hosts, err = c.hosts(log.WithLogger(ctx, c.log), s, keys); err != nil {
		return nil, fmt.Errorf("registry %s: %w", s.host, err)
	}
	return s, nil
}

// Close lets go of connections.
func (s *Source) Close() {
	for _, f := range s.close {
		f()
	}
}

// Host is the registry's, as the image's name has it.
func (s *Source) Host() string { return s.host }

const (
	// hiccup is for how long a registry that cannot answer is asked again at once
	// what a name means, and hiccupPause the first wait between.
	hiccup      = 2 * time.Second
	hiccupPause = 250 * time.Millisecond
)

// Resolve asks what the name means now. Size is that of the manifest alone. An
// *Error has the registry's reason.
func (s *Source) Resolve(ctx context.Context) (image.Descriptor, error) {
	ours, cancel := context.WithTimeout(log.WithLogger(ctx, s.log), s.patience)
	defer cancel()
	desc, err := s.resolvePatiently(ours)
	if err != nil && ours.Err() != nil && ctx.Err() == nil {
		err = &Error{Host: s.host, Err: fmt.Errorf("no whole answer within %v", s.patience)}
	}
	return desc, err
}

func (s *Source) resolvePatiently(ctx context.Context) (image.Descriptor, error) {
	began := time.Now()
	for pause := hiccupPause; ; pause *= 2 {
		desc, err := s.resolve(ctx)
		var e *Error
		if err == nil || !errors.As(err, &e) || !e.Unreachable() || time.Since(began)+max(pause, e.After) > s.retryFor {
			return desc, err
		}
		select {
		case <-time.After(max(pause, e.After)):
		case <-ctx.Done():
			return desc, err
		}
	}
}

func (s *Source) resolve(ctx context.Context) (out image.Descriptor, err error) {
	caps := docker.HostCapabilityPull | docker.HostCapabilityResolve
	if _, pinned := s.name.(reference.Digested); pinned {
		caps = docker.HostCapabilityPull // any mirror may give it: it is verified
	}
	err = s.ask(ctx, caps, func(ctx context.Context, e *entrance) error {
		_, desc, err := e.resolver.Resolve(ctx, s.name.String())
		if err != nil {
			return err
		}
		if err := desc.Digest.Validate(); err != nil || desc.Digest.Algorithm() != digest.SHA256 {
			return &Error{Host: s.host, Reason: "answers without a SHA-256 digest"}
		}
		if strings.HasPrefix(desc.MediaType, "text/html") {
			return &Error{Host: s.host, Err: errors.New("a page for browsers came in place of an image")}
		}
		out = image.Descriptor{Digest: desc.Digest.String(), MediaType: desc.MediaType, Size: desc.Size}
		return nil
	})
	return out, err
}

// ask asks the hosts one after another until one answers: mirrors before the registry,
// but first the one that answered last. Where none does, the registry's own word is what
// counts: a mirror need not have everything.
func (s *Source) ask(ctx context.Context, caps docker.HostCapabilities, what func(context.Context, *entrance) error) error {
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
		return &Error{Host: s.host, Reason: "the machine's configuration leaves no host to ask"}
	}
	last := order[len(order)-1]
	slices.SortStableFunc(order, func(a, b *host) int { return rank(b, best) - rank(a, best) })
	var verdict error
	for _, h := range order {
		err := h.ask(ctx, what)
		if err == nil {
			s.prefer(h)
			return nil
		}
		if ctx.Err() != nil {
			return err
		}
		if h == last {
			verdict = err
		}
		s.log.WithError(err).WithField("host", h.Host).Debug("a host does not give the image")
	}
	return verdict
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

// Avoid has the next piece come from another host, if there is one: what the last one
// gave broke off, or was not what it should be.
func (s *Source) Avoid() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.hosts, s.best); i >= 0 {
		s.best = s.hosts[(i+1)%len(s.hosts)]
	}
}

// Reject does so: it makes a Source an image.Rejecter.
func (s *Source) Reject(image.Descriptor) { s.Avoid() }
