package handover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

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

		id, err := runningImage(containers, image)
		if err != nil {
			return nil, err
		}
		found, err := h.Engine.Image(ctx, cmp.Or(id, image.Reference))
		if dockerengine.IsNotFound(err) && id == "" {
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
		list = append(list, image)
	}
	return list, nil
}

// runningImage returns the ID of the image that the containers of some services have, or "". A running
// container takes precedence, because one that has exited may be a leftover.
func runningImage(containers []dockerengine.Container, image Image) (id string, _ error) {
	var first *dockerengine.Container
	for i, c := range containers {
		if dockerengine.IsOneOff(c) || !slices.Contains(image.Services, dockerengine.Service(c)) {
			continue
		}
		switch {
		case first == nil, c.State.Running && !first.State.Running:
			first = &containers[i]
			id = c.Image
		case c.State.Running && c.Image != id:
			return "", clierr.Failed(`to give both the same version, run "docker compose up -d" in the project's directory`,
				"the containers %s and %s run different versions of %s, but a project has one version of each tag", first.Name, c.Name, image.Reference)
		}
	}
	return id, nil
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
		return len(image.Identity.Pull) == 0
	}

	// This store has RepoDigests for all images. Compose labels those that it builds.
	return r.Build != nil && compose.Namespace(image.Config.Labels[dockerengine.LabelProject]) == r.Namespace
}

// isFromRegistry reports whether Docker or skein has pulled an image from the repository of a reference.
func isFromRegistry(image dockerengine.Image, reference string) bool {
	repository := imagename.Repository(reference)
	pulled := func(name string) bool { return imagename.Repository(compose.NormalizeImage(name)) == repository }
	exported := func(name string) bool {
		return strings.HasPrefix(compose.NormalizeImage(name), repository+":"+pulledTag)
	}
	return slices.ContainsFunc(image.RepoDigests, pulled) || slices.ContainsFunc(image.RepoTags, exported)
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

	// /tmp may be in memory. The file has no name, so that no interruption leaves it behind.
	file, err := os.CreateTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "skein-image-")
	if err != nil {
		return err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil {
		return err
	}

	names := []string{imagename.FromDocker(cluster.Namespace, image.Reference, image.ID)}
	if image.Local { // a pull of the tag must not ask a registry
		names = append(names, imagename.InNamespace(cluster.Namespace, compose.NormalizeImage(image.Reference)))
	}
	err = h.saveImage(ctx, image, file)
	if errors.Is(err, syscall.ENOSPC) {
		return clierr.Failed("free some space, or set TMPDIR to a directory on another disk", "%s has no room for image %s", path.Dir(file.Name()), image.Reference)
	}
	if err != nil {
		return fmt.Errorf("save image %s: %w", image.Reference, err)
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

func (h *Host) saveImage(ctx context.Context, image Image, to io.Writer) error {
	saved, err := h.Engine.Save(ctx, image.ID)
	if err != nil {
		return err
	}
	defer saved.Close()

	report, erase := h.progress("reading")
	defer erase()
	return nameImage(to, io.TeeReader(saved, &meter{total: image.Size, report: report}))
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
