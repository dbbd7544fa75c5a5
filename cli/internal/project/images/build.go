package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// buildImages builds and pushes the images requested by --build or "pull_policy: build". It pushes
// nothing unless every build succeeds.
func buildImages(ctx context.Context, opt *options.Options, cluster *client.Cluster, requests []compose.ImageRequest, dryRun bool) error {
	var builds []*compose.Build
	for _, r := range requests {
		if needsBuild(opt, r) {
			builds = append(builds, r.Build)
		}
	}
	switch {
	case dryRun && opt.Build:
		return clierr.Usage("omit --build or --dry-run", "--build pushes images, so it cannot be combined with --dry-run")
	case dryRun || len(builds) == 0:
		return nil
	case builds[0].Fetched:
		return clierr.Usage("download the Compose file, review it, and apply the copy", "%s: cannot build from a Compose file given as a URL, because a build reads local files", builds[0].At)
	}
	b, err := findBuilder(opt.Builder, opt.Session.RawStderr)
	if err != nil {
		return err
	}
	platforms, err := buildPlatforms(ctx, cluster, builds)
	if err != nil {
		return err
	}
	var tags []string
	for _, build := range builds {
		if err := b.build(ctx, build, platforms); err != nil {
			return err
		}
		tags = append(tags, build.Tags...)
	}
	slices.Sort(tags)
	for _, tag := range slices.Compact(tags) {
		if err := pushBuilt(ctx, opt, b, requests[0].Namespace, tag); err != nil {
			return err
		}
	}
	return nil
}

func needsBuild(opt *options.Options, r compose.ImageRequest) bool {
	if r.Build == nil {
		return false
	}
	return opt.Build || r.Build.Always
}

// nodeLabels returns the labels of each node, or nil if the user may not list nodes.
func nodeLabels(ctx context.Context, cluster *client.Cluster) ([]map[string]any, error) {
	response, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "node", Format: skeinv1.Format_FORMAT_JSON})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var nodes struct {
		Items []struct {
			Metadata struct{ Labels map[string]any }
		}
	}
	if err := json.Unmarshal(response.GetDocument(), &nodes); err != nil {
		return nil, fmt.Errorf("decode nodes: %w", err)
	}
	var labels []map[string]any
	for _, node := range nodes.Items {
		labels = append(labels, node.Metadata.Labels)
	}
	return labels, nil
}

// buildPlatforms returns the platform of each build.
func buildPlatforms(ctx context.Context, cluster *client.Cluster, builds []*compose.Build) (map[*compose.Build]string, error) {
	labels, err := nodeLabels(ctx, cluster)
	if err != nil {
		return nil, err
	}
	platforms := map[*compose.Build]string{}
	for _, build := range builds {
		var invalid compose.Refusals
		if platforms[build], err = build.Platform(labels); errors.As(err, &invalid) {
			return nil, manifest.ValidationError(invalid)
		} else if err != nil {
			return nil, err
		}
	}
	return platforms, nil
}

// pushBuilt uploads an image from the builder's store.
func pushBuilt(ctx context.Context, opt *options.Options, b *builder, namespace, tag string) error {
	dir, err := os.MkdirTemp("", "skein-build-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	path := filepath.Join(dir, "image.tar")
	if err := b.save(ctx, tag, path); err != nil {
		return clierr.Failed("", "export %s from %s: %v", tag, b.name(), err)
	}
	archive, err := os.Open(path)
	if err != nil {
		return err
	}
	defer archive.Close()

	start := &skeinv1.PushStart{Reference: tag, Namespace: namespace, Built: true, Preview: opt.Preview.SourceSet}
	// Write to stderr: stdout is reserved for the applied objects, whose format -o controls.
	return upload.PushArchive(ctx, opt.Session, opt.Connect, start, archive, opt.Session.Stderr)
}

// builder runs the user's docker, podman or buildah.
type builder struct {
	path   string
	output io.Writer
	built  map[string]bool // by image
}

// findBuilder looks up the chosen program or, if chosen is empty, the first supported builder that
// is installed.
func findBuilder(chosen string, output io.Writer) (*builder, error) {
	programs := []string{"docker", "podman", "buildah"}
	if chosen != "" {
		programs = []string{chosen}
	}
	for _, program := range programs {
		if path, err := exec.LookPath(program); err == nil {
			return &builder{path: path, output: output, built: map[string]bool{}}, nil
		}
	}
	return nil, clierr.Failed(`install docker, podman or buildah, or build elsewhere and run "skein image push NAME -f FILE.tar"`,
		"no builder found: looked for %s", strings.Join(programs, ", "))
}

func (b *builder) name() string { return filepath.Base(b.path) }

// builderDefaults are environment variables that make the builders behave as they do under Docker
// Compose. The user's environment overrides them. Flags would not work, because "docker" may be an
// alias of podman.
var builderDefaults = []string{
	"DOCKER_BUILDKIT=1",                // for secrets, ssh and platforms
	"BUILDX_NO_DEFAULT_ATTESTATIONS=1", // attestations change the digest on every build
	"BUILDAH_LAYERS=true",              // building without a cache also changes the digest
	"BUILDAH_FORMAT=docker",            // the OCI format drops HEALTHCHECK
}

func (b *builder) run(ctx context.Context, env []string, args ...string) error {
	cmd := exec.CommandContext(ctx, b.path, args...)
	cmd.Env = slices.Concat(builderDefaults, os.Environ(), env)
	cmd.Stdout = b.output
	cmd.Stderr = b.output
	return cmd.Run()
}

// build builds an image after its base images, unless it has already been built. A base image that
// has no entry in platforms is built for the platform of the image that depends on it.
func (b *builder) build(ctx context.Context, build *compose.Build, platforms map[*compose.Build]string) error {
	if b.built[build.Tags[0]] {
		return nil
	}
	b.built[build.Tags[0]] = true
	for _, base := range build.After {
		if _, known := platforms[base]; !known {
			platforms[base] = platforms[build]
		}
		if err := b.build(ctx, base, platforms); err != nil {
			return err
		}
	}
	if err := checkContext(build); err != nil {
		return err
	}

	args := append([]string{"build"}, build.Flags...)
	if platform := platforms[build]; platform != "" {
		args = append(args, "--platform="+platform)
	}
	if build.Dockerfile != "" {
		dir, err := os.MkdirTemp("", "skein-build-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		path := filepath.Join(dir, "Dockerfile")
		if err := os.WriteFile(path, []byte(build.Dockerfile), 0o600); err != nil {
			return err
		}
		args = append(args, "--file="+path)
	}
	fmt.Fprintf(b.output, "building %s with %s\n", textutil.Sanitize(build.Tags[0]), textutil.Sanitize(b.name()))
	if err := b.run(ctx, build.Env, append(args, "--", build.Context)...); err != nil {
		return clierr.Failed("", "%s: build %s: %s: %v; nothing was changed", build.At, build.Service, b.name(), err)
	}
	return nil
}

// save writes an image to path in the format of "docker save".
func (b *builder) save(ctx context.Context, tag, path string) error {
	if strings.HasPrefix(b.name(), "buildah") {
		return b.run(ctx, nil, "push", "--quiet", "--", tag, "docker-archive:"+path)
	}
	return b.run(ctx, nil, "save", "--output="+path, "--", tag)
}

// buildHint returns a hint to build a missing image if any service that uses the image has a build
// section. Otherwise it returns "".
func buildHint(opt *options.Options, users []compose.ImageRequest) string {
	if !slices.ContainsFunc(users, func(r compose.ImageRequest) bool { return r.Build != nil }) {
		return ""
	}
	return "build the image: " + opt.ApplyCommand("--build")
}

// WarnUnbuilt warns about the images in a converted manifest that have a build section, because
// they may not exist in any registry.
func WarnUnbuilt(opt *options.Options, project *compose.Manifest) {
	for _, r := range project.Images {
		if r.Build != nil {
			opt.Session.Warn([]string{fmt.Sprintf(`%s: the manifest refers to the image %s but does not build it; to build it, run "%s"`, r.Build.At, r.Reference, opt.ApplyCommand("--build"))})
		}
	}
}

// WarnMissingBuilds warns about the images that have a build section and are on no node.
func WarnMissingBuilds(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) error {
	if len(project.Builds) == 0 {
		return nil
	}
	images, err := cluster.ListImages(ctx, &skeinv1.ListImagesRequest{Namespace: cluster.Namespace})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil // the list is needed only for warnings
	} else if err != nil {
		return err
	}
	for _, build := range project.Builds {
		if !slices.ContainsFunc(images.GetImages(), func(image *skeinv1.ImageEntry) bool {
			return slices.ContainsFunc(image.GetReferences(), func(name string) bool { return sameImage(name, build.Text) })
		}) {
			fmt.Fprintf(opt.Session.Stderr, "warning: %s\n", textutil.Sanitize(fmt.Sprintf("%s: no node has %s, so it will be pulled instead of built; to build it: %s", build.At, build.Text, build.Hint)))
		}
	}
	return nil
}
