package handover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	dockerref "github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Image is what Docker runs for one reference of a project.
type Image struct {
	Reference string // as the first of Services writes it
	ID        string
	Services  []string
	Size      int64 // bytes
	Local     bool  // it is from no registry, so it follows no tag
	// Presumed means that it is Local too, unless its archive names the registry. The containerd store reports a
	// repository digest for every image.
	Presumed bool
}

// PlanImages returns the images that Docker has for a project's requests. A service without a container
// gets the image of its tag. It is omitted if Docker lacks that too.
func (h *Host) PlanImages(ctx context.Context, containers []dockerengine.Container, requests []compose.ImageRequest) ([]Image, error) {
	users := map[string][]compose.ImageRequest{}
	for _, r := range requests {
		reference := compose.NormalizeImage(r.Reference)
		users[reference] = append(users[reference], r)
	}

	var list []Image
	for _, reference := range slices.Sorted(maps.Keys(users)) {
		image := Image{Reference: users[reference][0].Reference}
		for _, r := range users[reference] {
			image.Services = append(image.Services, r.Service)
		}

		found, err := h.findImage(ctx, containers, image)
		if dockerengine.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}

		image.ID = found.ID
		image.Size = found.Size
		built := slices.ContainsFunc(users[reference], func(r compose.ImageRequest) bool { return h.isBuilt(found, r) })
		pulled := !built && isFromRegistry(found, reference)
		image.Local = !pulled && !strings.Contains(reference, "@")
		image.Presumed = pulled && dockerengine.UsesContainerdStore(h.Info) && !strings.Contains(reference, "@") && !isKnownPull(found, reference)
		list = append(list, image)
	}
	return list, nil
}

// findImage returns the image that the containers of some services have, or else that of their tag.
func (h *Host) findImage(ctx context.Context, containers []dockerengine.Container, image Image) (dockerengine.Image, error) {
	user, err := userOf(containers, image)
	if err != nil {
		return dockerengine.Image{}, err
	}
	if user == nil {
		return h.Engine.Image(ctx, image.Reference)
	}

	// The containerd store deletes an image when a build takes its tag, even while a container has it.
	found, err := h.Engine.Image(ctx, user.Image)
	switch {
	case !dockerengine.IsNotFound(err):
		return found, err
	case user.State.Running:
		return found, clierr.Failed(`to run the current image, run "docker compose up -d" in the project's directory`,
			"Docker no longer has the image that %s runs, as after a new build of %s", user.Name, image.Reference)
	}
	return h.Engine.Image(ctx, image.Reference)
}

// userOf returns a container of some services whose image skein takes, or nil. A running
// container takes precedence, because one that has exited may be a leftover.
func userOf(containers []dockerengine.Container, image Image) (first *dockerengine.Container, _ error) {
	for i, c := range containers {
		if dockerengine.IsOneOff(c) || !slices.Contains(image.Services, dockerengine.Service(c)) {
			continue
		}
		switch {
		case first == nil, c.State.Running && !first.State.Running:
			first = &containers[i]
		case c.State.Running && c.Image != first.Image:
			return nil, clierr.Failed(`to give both the same version, run "docker compose up -d" in the project's directory`,
				"the containers %s and %s run different versions of %s, but a project has one version of each tag", first.Name, c.Name, image.Reference)
		}
	}
	return first, nil
}

// isBuilt reports whether an image comes from a build, whatever its RepoDigests are. A build key alone is no
// evidence, because Compose pulls a service's image before it tries to build it.
func (h *Host) isBuilt(image dockerengine.Image, r compose.ImageRequest) bool {
	switch {
	case r.Build != nil && r.Never:
		return true
	case !dockerengine.UsesContainerdStore(h.Info):
		return false
	case image.Identity != nil && len(image.Identity.Pull)+len(image.Identity.Build) > 0:
		return len(image.Identity.Build) > 0 // BuildKit also records a pull of a local image that another one is built on
	}

	// This store has RepoDigests for all images. Compose labels those that it builds.
	return r.Build != nil && compose.Namespace(image.Config.Labels[dockerengine.LabelProject]) == r.Namespace
}

// isFromRegistry reports whether Docker or skein has pulled an image from the repository of a reference.
func isFromRegistry(image dockerengine.Image, reference string) bool {
	repository := imagename.Repository(reference)
	pulled := func(name string) bool { return imagename.Repository(compose.NormalizeImage(name)) == repository }
	return slices.ContainsFunc(image.RepoDigests, pulled) || isKnownPull(image, reference)
}

// isKnownPull is like isFromRegistry, but does not trust the repository digests.
func isKnownPull(image dockerengine.Image, reference string) bool {
	repository := imagename.Repository(reference)
	exported := func(name string) bool {
		return strings.HasPrefix(compose.NormalizeImage(name), repository+":"+pulledTag)
	}
	if image.Identity != nil {
		for _, pull := range image.Identity.Pull {
			if imagename.Repository(compose.NormalizeImage(pull.Repository)) == repository {
				return true
			}
		}
	}
	return slices.ContainsFunc(image.RepoTags, exported)
}

// ImportImages stores images in the namespace of cluster, and unpacks them on the host's node.
func (h *Host) ImportImages(ctx context.Context, cluster *client.Cluster, list []Image) error {
	for _, image := range list {
		if err := h.importImage(ctx, cluster, image); err != nil {
			return err
		}
	}
	return nil
}

func (h *Host) importImage(ctx context.Context, cluster *client.Cluster, image Image) error {
	h.Printf("taking image %s (%s) from Docker", image.Reference, imagename.ShortID(image.ID))

	file, err := createUnnamed()
	if err != nil {
		return err
	}
	defer file.Close()

	sources, err := h.saveImage(ctx, image, file)
	if errors.Is(err, errIncomplete) && dockerengine.UsesContainerdStore(h.Info) {
		err = h.flattenImage(ctx, image, file)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return clierr.Failed("free some space, or set TMPDIR to a directory on another disk", "%s has no room for image %s", path.Dir(file.Name()), image.Reference)
	}
	if err != nil {
		return fmt.Errorf("save image %s: %w", image.Reference, err)
	}

	names := []string{imagename.FromDocker(cluster.Namespace, image.Reference, image.ID)}
	isUnconfirmed := image.Presumed && !slices.Contains(sources, sourceOf(image.Reference))
	if image.Local || isUnconfirmed { // a pull of the tag must not ask a registry
		names = append(names, imagename.InNamespace(cluster.Namespace, compose.NormalizeImage(image.Reference)))
	}

	// On a single server, each push would warn about its only copy. "skein status" reports a missing one.
	quiet := *h.Session
	quiet.Stderr = io.Discard
	for _, name := range names {
		start := &skeinv1.PushStart{Reference: name, Node: h.Node, Built: true}
		if err := upload.PushArchive(ctx, &quiet, func() (*client.Cluster, error) { return cluster, nil }, start, file, io.Discard); err != nil {
			return err
		}
	}
	return nil
}

// createUnnamed returns a temporary file that no interruption leaves behind. It avoids /tmp, which may be in memory.
func createUnnamed() (*os.File, error) {
	file, err := os.CreateTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "skein-image-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// sourceOf returns the repository of a reference in the form of nameImage.
func sourceOf(name string) string {
	named, err := dockerref.ParseNormalizedNamed(name)
	if err != nil {
		return ""
	}
	return (&url.URL{Host: dockerref.Domain(named)}).Hostname() + "/" + dockerref.Path(named)
}

// saveImage has the results of nameImage.
func (h *Host) saveImage(ctx context.Context, image Image, to io.Writer) (sources []string, _ error) {
	saved, err := h.Engine.Save(ctx, image.ID)
	if err != nil {
		return nil, err
	}
	defer saved.Close()

	report, erase := h.progress("reading")
	defer erase()
	return nameImage(to, io.TeeReader(saved, &meter{total: image.Size, report: report}))
}

// flattenImage replaces the contents of a file by an archive that has the image's files in one layer.
func (h *Host) flattenImage(ctx context.Context, image Image, to *os.File) error {
	h.Printf("  Docker cannot save all its layers, so skein takes its files as one layer")
	found, err := h.Engine.Image(ctx, image.ID)
	if err != nil {
		return err
	}
	if err := to.Truncate(0); err != nil {
		return err
	}
	if _, err := to.Seek(0, io.SeekStart); err != nil {
		return err
	}

	files, err := createUnnamed()
	if err != nil {
		return err
	}
	defer files.Close()

	report, erase := h.progress("reading")
	defer erase()
	written := &meter{total: image.Size, report: report}
	digester := digest.SHA256.Digester()
	if err := h.Engine.ExportImage(ctx, image.ID, io.MultiWriter(files, digester.Hash(), written)); err != nil {
		return err
	}
	return writeFlatImage(to, found, io.NewSectionReader(files, 0, written.done), digester.Digest())
}

// Inspector returns a compose.Inspector that pins the services of imported images to them, whatever their
// pull policy. It passes the other requests to next.
func Inspector(cluster *client.Cluster, imported []Image, next compose.Inspector) compose.Inspector {
	return func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		return inspectEach(ctx, imported, requests, next, func(image Image, r compose.ImageRequest) (*compose.Image, error) {
			resp, err := inspectImported(ctx, cluster, r.Namespace, image.Reference, image.ID)
			return images.FromResponse(resp), err
		})
	}
}

// DockerInspector is like Inspector, but reads the images of PlanImages from Docker. Their digests are
// Docker's IDs, so the result serves only for a plan.
func (h *Host) DockerInspector(containers []dockerengine.Container, next compose.Inspector) compose.Inspector {
	return func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		planned, err := h.PlanImages(ctx, containers, requests)
		if err != nil {
			return nil, err
		}
		return inspectEach(ctx, planned, requests, next, func(image Image, _ compose.ImageRequest) (*compose.Image, error) {
			found, err := h.Engine.Image(ctx, image.ID)
			if err != nil {
				return nil, err
			}
			return describeImage(found), nil
		})
	}
}

func inspectEach(ctx context.Context, known []Image, requests []compose.ImageRequest, next compose.Inspector,
	inspect func(Image, compose.ImageRequest) (*compose.Image, error),
) (map[string]*compose.Image, error) {
	byService := map[string]*compose.Image{}
	var others []compose.ImageRequest
	for _, r := range requests {
		i := slices.IndexFunc(known, func(image Image) bool { return slices.Contains(image.Services, r.Service) })
		if i < 0 {
			others = append(others, r)
			continue
		}

		image, err := inspect(known[i], r)
		if err != nil {
			return nil, err
		}
		byService[r.Service] = image
	}
	if len(others) == 0 {
		return byService, nil
	}

	found, err := next(ctx, others)
	maps.Copy(byService, found)
	return byService, err
}

func describeImage(image dockerengine.Image) *compose.Image {
	config := image.Config
	out := &compose.Image{Digest: image.ID, Command: config.Cmd}
	for port := range config.ExposedPorts {
		if !strings.Contains(port, "/") {
			port += "/tcp"
		}
		out.ExposedPorts = append(out.ExposedPorts, port)
	}
	for volume := range config.Volumes {
		out.Volumes = append(out.Volumes, path.Join("/", volume))
	}
	slices.Sort(out.ExposedPorts)
	slices.Sort(out.Volumes)
	out.Volumes = slices.Compact(out.Volumes)

	if check := config.Healthcheck; check != nil {
		out.Healthcheck = &compose.Healthcheck{
			Test: check.Test, Interval: check.Interval, Timeout: check.Timeout,
			StartPeriod: check.StartPeriod, StartInterval: check.StartInterval, Retries: int64(check.Retries),
		}
	}
	return out
}
