// Package images builds and pushes the images of a Compose project, and resolves them to digests.
package images

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxInspections limits how many images are inspected at once.
const maxInspections = 4

// An imageLookup inspects one image reference on behalf of all services that use it, so that they
// all get the same digest.
type imageLookup struct {
	request  *skeinv1.InspectImageRequest
	users    []compose.ImageRequest
	response *skeinv1.InspectImageResponse
	err      error
}

// Inspector returns a function that resolves a project's images in the cluster. With dryRun, the
// cluster does not record the digests. A later call keeps the images that an earlier one has built, because
// another apply may have pushed the same tags since.
func Inspector(opt *options.Options, dryRun bool) compose.Inspector {
	built := map[string]*skeinv1.InspectImageResponse{} // by normalized reference
	isBuilt := func(r compose.ImageRequest) bool { return built[compose.NormalizeImage(r.Reference)] != nil }

	return func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		cluster, err := opt.Connect()
		if err != nil {
			return nil, err
		}
		if err := buildImages(ctx, opt, cluster, slices.DeleteFunc(slices.Clone(requests), isBuilt), dryRun); err != nil {
			return nil, err
		}
		lookups := imageLookups(requests, opt.Pull)
		var group errgroup.Group
		group.SetLimit(maxInspections)
		for _, l := range lookups {
			l.response = built[compose.NormalizeImage(l.request.GetReference())]
			if l.response != nil {
				continue
			}
			l.request.DryRun = dryRun
			l.request.PreviewOf = compose.Namespace(opt.Preview.Source)
			group.Go(func() error {
				l.response, l.err = cluster.InspectImage(ctx, l.request)
				return nil
			})
		}
		_ = group.Wait() // each lookup keeps its own error

		for _, l := range lookups {
			if slices.ContainsFunc(l.users, func(r compose.ImageRequest) bool { return needsBuild(opt, r) }) {
				built[compose.NormalizeImage(l.request.GetReference())] = l.response
			}
		}
		return collectImages(opt, lookups)
	}
}

// collectImages returns the images by service, or the errors of all failed lookups.
func collectImages(opt *options.Options, lookups []*imageLookup) (map[string]*compose.Image, error) {
	images := map[string]*compose.Image{}
	var failures []error
	for _, l := range lookups {
		first := l.users[0]
		switch code := connect.CodeOf(l.err); {
		case l.err == nil:
		case code == connect.CodeNotFound, code == connect.CodeFailedPrecondition, code == connect.CodeInvalidArgument:
			hint := "check the name and the nodes' registry credentials, or upload the image with \"skein image push " + textutil.ShellQuote(first.Reference) + "\""
			reported := clierr.From(l.err)
			failures = append(failures, clierr.Failed(cmp.Or(buildHint(opt, l.users), reported.Hint, hint), "%s: %s", first.At, reported.Message))
			continue
		default:
			return nil, l.err
		}
		if stale := l.response.GetStale(); stale != "" {
			fmt.Fprintf(opt.Session.Stderr, "warning: %s\n", textutil.Sanitize(fmt.Sprintf("%s: using the last known digest of %s: %s", first.At, first.Reference, stale)))
		}
		for _, user := range l.users {
			images[user.Service] = FromResponse(l.response)
		}
	}
	if len(failures) > 0 {
		return nil, clierr.Join(failures)
	}
	return images, nil
}

// imageLookups merges the requests for the same image. If their pull policies differ, it uses the
// policy that pulls most often.
func imageLookups(requests []compose.ImageRequest, pull bool) []*imageLookup {
	var lookups []*imageLookup
next:
	for _, r := range requests {
		request := &skeinv1.InspectImageRequest{Reference: r.Reference, Namespace: r.Namespace, Architecture: r.Architecture, PullPolicy: skeinv1.PullPolicy_PULL_POLICY_MISSING}
		switch {
		case r.Never:
			request.PullPolicy = skeinv1.PullPolicy_PULL_POLICY_NEVER
		case pull:
			request.PullPolicy = skeinv1.PullPolicy_PULL_POLICY_ALWAYS
		case r.Always:
			request.PullPolicy = skeinv1.PullPolicy_PULL_POLICY_ALWAYS
			request.MaxAgeSeconds = int64(r.MaxAge / time.Second)
		}
		for _, l := range lookups {
			if sameImage(l.request.GetReference(), r.Reference) {
				if pullInterval(request) < pullInterval(l.request) {
					l.request = request
				}
				l.users = append(l.users, r)
				continue next
			}
		}
		lookups = append(lookups, &imageLookup{request: request, users: []compose.ImageRequest{r}})
	}
	return lookups
}

// pullInterval returns a sort key that is lower for requests that contact the registry more often.
func pullInterval(r *skeinv1.InspectImageRequest) int64 {
	switch r.GetPullPolicy() {
	case skeinv1.PullPolicy_PULL_POLICY_ALWAYS:
		return r.GetMaxAgeSeconds()
	case skeinv1.PullPolicy_PULL_POLICY_NEVER:
		return math.MaxInt64
	default:
		return math.MaxInt64 - 1
	}
}

// FromResponse converts the result of an inspection.
func FromResponse(response *skeinv1.InspectImageResponse) *compose.Image {
	config := response.GetConfig()
	image := &compose.Image{
		Digest: response.GetDigest(), Command: config.GetCommand(), ExposedPorts: config.GetExposedPorts(), Volumes: config.GetVolumes(),
		Base: response.GetBase(),
	}
	if h := config.GetHealthcheck(); h != nil {
		image.Healthcheck = &compose.Healthcheck{
			Test: h.GetTest(), Interval: time.Duration(h.GetIntervalNs()), Timeout: time.Duration(h.GetTimeoutNs()),
			StartPeriod: time.Duration(h.GetStartPeriodNs()), StartInterval: time.Duration(h.GetStartIntervalNs()), Retries: h.GetRetries(),
		}
	}
	return image
}

// sameImage reports whether two image references are equal after adding the default registry,
// repository prefix and tag.
func sameImage(a, b string) bool {
	return compose.NormalizeImage(a) == compose.NormalizeImage(b)
}
