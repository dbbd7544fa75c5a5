package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// An Image is the digest of a service's image, and the parts of its configuration that the converter
// reads. An automatic update must compare each of them; see autoupdate.Rule.Differences.
type Image struct {
	Digest       string
	Command      []string
	ExposedPorts []string     // sorted, in the form "8080/tcp"
	Volumes      []string     // absolute and clean, sorted
	Healthcheck  *Healthcheck // nil if the image has none
	Base         string       // identifies the state of the project for which the cluster has chosen Digest
}

// A Healthcheck is the HEALTHCHECK of an image. A zero field means that the image does not set it.
type Healthcheck struct {
	Test          []string // starts with NONE, CMD or CMD-SHELL
	Interval      time.Duration
	Timeout       time.Duration
	StartPeriod   time.Duration
	StartInterval time.Duration
	Retries       int64
}

// An ImageRequest describes the image that a service needs.
type ImageRequest struct {
	Service      string
	At           string
	Reference    string
	Namespace    string        // the project's
	Architecture string        // from platform, or ""
	Always       bool          // resolve the tag at the registry
	MaxAge       time.Duration // with Always: resolve only if the last result is older than this
	Never        bool          // do not contact the registry
	Build        *Build        // nil unless the service has build
}

// An Inspector returns the images of a project by service name. It must return an image for every
// request, or an error.
type Inspector func(ctx context.Context, requests []ImageRequest) (map[string]*Image, error)

// InspectError is the error that Convert returns if an Inspector or a StoredFunc fails.
type InspectError struct{ Err error }

func (e *InspectError) Error() string { return e.Err.Error() }

func (e *InspectError) Unwrap() error { return e.Err }

// image returns the image of a service. It returns nil if the image is unknown because there is no
// cluster, or this is the first pass of Convert. Callers must not refuse a
// file just because an image is unknown.
//
// The result has only the digest, the volumes and the given fields. An update may change the others.
func (c *converter) image(s types.ServiceConfig, fields ...autoupdate.Field) *Image {
	c.imageFields[s.Name] = append(c.imageFields[s.Name], fields...)
	whole := c.images[s.Name]
	if whole == nil {
		return nil
	}

	out := &Image{Digest: whole.Digest, Volumes: whole.Volumes, Healthcheck: &Healthcheck{}}
	check := cmp.Or(whole.Healthcheck, &Healthcheck{})
	if slices.Contains(fields, autoupdate.Command) {
		out.Command = whole.Command
	}
	if slices.Contains(fields, autoupdate.Ports) {
		out.ExposedPorts = whole.ExposedPorts
	}
	if slices.Contains(fields, autoupdate.HealthTiming) {
		*out.Healthcheck = *check
		out.Healthcheck.Test = nil
	}
	if slices.Contains(fields, autoupdate.HealthTest) {
		out.Healthcheck.Test = check.Test
	}
	return out
}

// unreadFields returns the fields of an image that the converter has read for none of its services.
func (c *converter) unreadFields(services []string) []autoupdate.Field {
	fields := []autoupdate.Field{autoupdate.Command, autoupdate.Ports, autoupdate.HealthTest, autoupdate.HealthTiming}
	for _, service := range services {
		fields = slices.DeleteFunc(fields, func(f autoupdate.Field) bool { return slices.Contains(c.imageFields[service], f) })
	}
	return fields
}

// NormalizeImage returns a reference without the default registry and repository prefix, and with a tag.
func NormalizeImage(name string) string {
	name = strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
	if !strings.Contains(name[strings.LastIndexByte(name, '/')+1:], ":") {
		name += ":latest"
	}
	return name
}

// withImages inspects the images of a project that was converted without refusals, and converts the
// project again with the results. newConverter returns a new converter for the project.
func (c *converter) withImages(ctx context.Context, options Options, newConverter func() *converter) (*converter, error) {
	requests := c.out.Images
	if options.Service != "" {
		needed := append(c.out.Graph().Upstream(options.Service), options.Service)
		requests = slices.DeleteFunc(requests, func(r ImageRequest) bool { return !slices.Contains(needed, c.out.owners[r.Service]) })
	}
	images, err := options.Inspect(ctx, requests)
	if err != nil {
		return nil, err
	}
	next := newConverter()
	next.images = images
	next.convert()
	return next, nil
}

// imageDigestsAnnotation pins the images of a Pod to digests. The Pod keeps these digests when it
// is restarted or rescheduled, and a new digest changes the Pod template.
const imageDigestsAnnotation = "compose.skein.dev/image-digests"

// pinImage records an ImageRequest for a service. If the image has already been inspected, it also
// pins the Pod to the image's digest.
func (p *pod) pinImage(s types.ServiceConfig, container *corev1.Container) {
	policy, maxAge, err := s.GetPullPolicy()
	if err != nil {
		p.c.refuse(p.at(s, "pull_policy"), "use always, never, missing, daily, weekly or every_12h", "pull_policy: %s", err)
	}
	request := ImageRequest{
		Service: s.Name, At: p.at(s, "image"), Reference: s.Image, Namespace: p.c.out.Project, MaxAge: maxAge,
		Always: policy == types.PullPolicyAlways || policy == types.PullPolicyRefresh, Never: policy == types.PullPolicyNever,
	}
	request.Architecture, _ = architectureOf(s.Platform)
	request.Build = p.serviceBuild(s)
	if request.Build != nil && request.At == p.at(s) {
		request.At = request.Build.At
	}
	p.c.out.Images = append(p.c.out.Images, request)

	image := p.c.image(s)
	switch {
	case image != nil:
		// The pull policy was already applied when the tag was resolved to a digest. A node pulls
		// the image only if it does not have that digest.
		container.ImagePullPolicy = corev1.PullIfNotPresent
		digests := map[string]string{}
		for _, member := range p.group[:slices.IndexFunc(p.group, func(m types.ServiceConfig) bool { return m.Name == s.Name })+1] {
			digests[member.Image] = p.c.image(member).Digest
		}
		text, _ := json.Marshal(digests)
		p.annotations[imageDigestsAnnotation] = string(text)
	case policy == types.PullPolicyAlways:
		container.ImagePullPolicy = corev1.PullAlways
	case policy == types.PullPolicyNever:
		container.ImagePullPolicy = corev1.PullNever
	}
}
