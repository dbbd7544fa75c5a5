package image

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Config is the container configuration of an image. Every field is untrusted input. The image's
// labels are omitted, because they must never affect how a container runs.
type Config struct {
	Entrypoint   []string
	Cmd          []string
	Env          []string // K=V
	WorkingDir   string   // absolute and clean, or empty
	User         string   // "", "1000", "redis", "1000:1000", "redis:redis"
	ExposedPorts []string // sorted: "8080/tcp"
	StopSignal   string   // "SIGTERM", "15", or empty
	Volumes      []string // directories that the program writes to; absolute, clean and sorted
}

// Limits on a Config. For comparison, the kernel allows 2 MiB for arguments and environment
// together.
const (
	maxStrings = 4096
	maxText    = 512 << 10 // total bytes of arguments and environment
	maxVolumes = 128
)

// configuration holds the fields of a configuration blob that the store uses.
type configuration struct {
	Config
	diffs    []digest.Digest // digests of the uncompressed layers, lowest first
	platform ocispec.Platform
	version  string // see Variant
	created  time.Time
}

// foreignTo reports whether the image declares a platform that does not match.
func (c *configuration) foreignTo(platform platforms.Matcher) bool {
	return c.platform.OS != "" && c.platform.Architecture != "" && !platform.Match(c.platform)
}

// Config returns the container configuration of the image with the given digest.
func (s *Store) Config(ctx context.Context, digest string) (Config, error) {
	t, err := s.loadTree(ctx, digest)
	if err != nil {
		return Config{}, err
	}
	c := t.config.Config
	for _, list := range []*[]string{&c.Entrypoint, &c.Cmd, &c.Env, &c.ExposedPorts, &c.Volumes} {
		*list = slices.Clone(*list) // the tree is shared
	}
	return c, nil
}

func parseConfiguration(data []byte) (*configuration, error) {
	var img ocispec.Image
	if err := json.Unmarshal(data, &img); err != nil {
		return nil, invalid("invalid image configuration: %w", err)
	}
	if img.RootFS.Type != "layers" && len(img.RootFS.DiffIDs) > 0 {
		return nil, invalid("unsupported root filesystem type %q", img.RootFS.Type)
	}
	for _, d := range img.RootFS.DiffIDs {
		if _, err := parseDigest(d.String()); err != nil {
			return nil, err
		}
	}
	c := &configuration{diffs: img.RootFS.DiffIDs, platform: img.Platform, Config: Config{
		Entrypoint:   img.Config.Entrypoint,
		Cmd:          img.Config.Cmd,
		Env:          img.Config.Env,
		User:         img.Config.User,
		ExposedPorts: slices.Sorted(maps.Keys(img.Config.ExposedPorts)),
		StopSignal:   img.Config.StopSignal,
	}}
	for dir := range img.Config.Volumes {
		c.Volumes = append(c.Volumes, path.Clean("/"+dir))
	}
	slices.Sort(c.Volumes)
	c.Volumes = slices.Compact(c.Volumes)
	if dir := img.Config.WorkingDir; dir != "" {
		c.WorkingDir = path.Clean("/" + dir)
	}
	if label := img.Config.Labels[ocispec.AnnotationVersion]; isVersionText(label) {
		c.version = label
	}
	if img.Created != nil {
		c.created = *img.Created
	}
	return c, c.check()
}

func isVersionText(s string) bool {
	return len(s) <= 128 && strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz0123456789.:~_+-") == ""
}

func (c *Config) check() error {
	if len(c.Volumes) > maxVolumes {
		return invalid("image has %d volumes; the limit is %d", len(c.Volumes), maxVolumes)
	}
	texts := slices.Concat(c.Entrypoint, c.Cmd, c.Env, c.ExposedPorts, c.Volumes)
	if len(texts) > maxStrings {
		return invalid("image has %d arguments, variables and ports; the limit is %d", len(texts), maxStrings)
	}
	sum := 0
	for _, t := range append(texts, c.WorkingDir, c.User, c.StopSignal) {
		sum += len(t) + 1
		if sum > maxText {
			return invalid("arguments and variables exceed %d KiB", maxText>>10)
		}
		if strings.IndexByte(t, 0) >= 0 {
			return invalid("%.40q contains a NUL byte", t)
		}
	}
	for _, e := range c.Env {
		if name, _, ok := strings.Cut(e, "="); !ok || name == "" {
			return invalid("invalid environment variable %.40q: must be NAME=VALUE", e)
		}
	}
	if !validSignal(c.StopSignal) {
		return invalid("invalid stop signal %.40q", c.StopSignal)
	}
	return checkUser(c.User)
}

// checkUser rejects malformed users and out-of-range IDs. An ID that overflows 32 bits can be
// mistaken for root.
func checkUser(user string) error {
	if len(user) > 256 || strings.ContainsAny(user, "/\n\r\t ") || strings.Count(user, ":") > 1 {
		return invalid("invalid user %.40q", user)
	}
	for part := range strings.SplitSeq(user, ":") {
		if strings.Trim(part, "0123456789") != "" || part == "" {
			continue // a name, resolved later from the image's /etc/passwd
		}
		if n, err := strconv.ParseUint(part, 10, 64); err != nil || n > math.MaxInt32 {
			return invalid("invalid user %.40q: IDs must not exceed %d", user, math.MaxInt32)
		}
	}
	return nil
}

func validSignal(s string) bool {
	if len(s) > 16 {
		return false
	}
	return strings.Trim(strings.ToUpper(s), "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-") == ""
}
