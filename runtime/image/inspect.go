package image

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// A Healthcheck is the HEALTHCHECK of an image, which is Docker's extension of the OCI
// configuration. Zero values are unset.
type Healthcheck struct {
	Test          []string // starts with NONE, CMD or CMD-SHELL
	Interval      time.Duration
	Timeout       time.Duration
	StartPeriod   time.Duration
	StartInterval time.Duration
	Retries       int64
}

// Inspect returns the configuration of an image for this node's platform, and its HEALTHCHECK,
// which may be nil. It reads the manifests and the configuration from the store or the Fetcher, and
// downloads no layers.
func (s *Store) Inspect(ctx context.Context, desc Descriptor, from Fetcher) (Config, *Healthcheck, error) {
	v, err := s.inspect(ctx, desc, thisPlatform, from)
	return v.Config, v.Healthcheck, err
}

// A Variant is the part of an image that the nodes of one architecture run.
type Variant struct {
	Manifest     string // digest
	ID           string // the digest of the configuration, which does not depend on the layers' compression
	Architecture string // as the image declares it; a node also runs some others than its own
	Config       Config
	Healthcheck  *Healthcheck
	Version      string    // from the OCI label, unless that has other characters than a version
	Created      time.Time // zero if unknown
}

// Variant is like Inspect for the nodes of any architecture. The result is zero if the image has
// nothing for them.
func (s *Store) Variant(ctx context.Context, desc Descriptor, architecture string, from Fetcher) (Variant, error) {
	v, err := s.inspect(ctx, desc, platforms.Only(ocispec.Platform{OS: "linux", Architecture: architecture}), from)
	if errors.Is(err, errPlatform) {
		return Variant{}, nil
	}
	return v, err
}

func (s *Store) inspect(ctx context.Context, desc Descriptor, platform platforms.MatchComparer, from Fetcher) (Variant, error) {
	root, err := parseDigest(desc.Digest)
	if err != nil {
		return Variant{}, err
	}
	ctx, release, err := s.lease(s.context(ctx))
	if err != nil {
		return Variant{}, err
	}
	defer release()
	read := func(ctx context.Context, d ocispec.Descriptor) ([]byte, error) { return s.fetchSmall(ctx, d, from) }
	t, err := s.descend(ctx, platform, candidate{Descriptor: ocispec.Descriptor{Digest: root, MediaType: desc.MediaType}}, nil, read)
	if err != nil {
		return Variant{}, err
	}
	data, err := read(ctx, t.parts[0])
	if err != nil {
		return Variant{}, err
	}
	check, err := parseHealthcheck(data)
	return Variant{
		Manifest: t.manifest.Digest.String(), ID: t.parts[0].Digest.String(), Architecture: t.config.platform.Architecture,
		Config: t.config.Config, Healthcheck: check, Version: t.config.version, Created: t.config.created,
	}, err
}

// parseHealthcheck is separate from parseConfiguration because Pods ignore HEALTHCHECK: a malformed
// one must not keep them from starting.
func parseHealthcheck(data []byte) (*Healthcheck, error) {
	var img struct {
		Config struct{ Healthcheck *Healthcheck } `json:"config"`
	}
	if err := json.Unmarshal(data, &img); err != nil {
		return nil, invalid("invalid HEALTHCHECK: %w", err)
	}
	h := img.Config.Healthcheck
	if h != nil && (h.Retries < 0 || slices.Min([]time.Duration{h.Interval, h.Timeout, h.StartPeriod, h.StartInterval}) < 0) {
		return nil, invalid("invalid HEALTHCHECK: negative duration or retries")
	}
	return h, nil
}
