package images_test

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// In each script, "shop 1" applies the project shop and expects image 1. See projects.step.
func TestDigestsBelongToTheProject(t *testing.T) {
	for name, script := range map[string]string{
		"pull from CI":          "publish 1; shop 1; publish 2; shop 1 ci; shop 2 ci pull; shop 2 ci; shop 2",
		"another project":       "publish 1; shop 1; publish 2; bank 2 pull; shop 1",
		"dry run":               "publish 1; shop 1; publish 2; shop 2 pull dry; shop 1 dry; bank 1",
		"undo":                  "publish 1; shop 1; publish 2; shop 2 pull; undo 1; shop 1",
		"rollback":              "publish 1; shop 1; publish 2; shop 2 pull; roll-back 1; shop 1",
		"a service stays new":   "publish 1; shop 1; publish 2; shop 2 pull; worker 2; roll-back 1; shop 2",
		"down":                  "publish 1; shop 1; publish 2; shop 2 ci pull; down 2; shop 2",
		"registry is down":      "publish 1; shop 1; publish 2; shop 2 ci pull; publish 0; shop 2; shop 2 pull",
		"digest is lost":        "publish 1; shop 1; publish 2; shop 2 ci pull; publish 3; lose 2; shop 3",
		"lost, with data":       "publish 1; shop 1; claim 1; publish 2; shop 2 ci pull; publish 3; lose 2; refused 2; shop 3 pull",
		"recorded and lost":     "publish 1; shop 1; claim 1; publish 2; lose 1; refused 1; shop 2 pull",
		"new attestation":       "publish 1; shop 1; attest 2; shop 1 pull dry; shop 1 pull; shop 1; bank 2; wait 25; shop 1 daily; shop 1 daily",
		"earlier index is lost": "publish 1; shop 1; attest 2; lose 1; shop 2 pull",
		"image pull":            "publish 1; shop 1; publish 2; pull 2; publish 3; bank 3 pull; shop 2; undo 1; shop 1; pull 3; shop 3",
		"earlier image pull":    "publish 1; shop 1; pull 1; publish 2; shop 2 ci pull; shop 2",
		"periodic pull":         "publish 1; shop 1 daily; wait 25; shop 1 daily; publish 2; bank 2 daily; shop 1 daily; wait 25; publish 3; bank 3 daily; shop 3 daily",
		"push":                  "push 1; shop 1; push 2; shop 2; roll-back 1; shop 2; undo 1; shop 1; push 2; shop 2",
		"restored undo":         "push 1; shop 1; push 2; shop 2; undo 1; restore 1; shop 1; shop 1; bank 2; push 2; shop 2",
		"restored build":        "shop 1 build; shop 2 build; undo 1; restore 1; shop 1; shop 3 build; shop 3",
		"forgotten undo":        "push 1; shop 1; push 2; shop 2; undo 1" + strings.Repeat("; shop 1", release.MaxReleases+1),
		"build":                 "shop 1 build; bank 2 build; shop 1; shop 3 build; bank 2; push 4; bank 4",
		"build beside CI's":     "shop 1 ci build; bank 2 build; shop 1; shop 3 build",
		"preview":               "publish 1; shop 1; publish 2; shop 2 ci pull; publish 3; preview 2; preview 3 pull; preview 3; shop 2; bank 1",
		"preview's build":       "shop 1 build; preview 2 build; shop 1; bank 1; preview 2",
		"from Docker":           "publish 2; bank 2; move 1; shop 1; shop 1 ci; bank 2; publish 0; shop 1; publish 3; shop 3 pull; undo 1; shop 1",
		"from Docker, first":    "publish 2; move 1; bank 2; shop 1; preview 1",
		"from Docker, equal":    "move 1; publish 1; attest 2; shop 1 pull; shop 1; bank 2",
		"from Docker, pushed":   "push 2; move 1; shop 1; push 3; shop 3",
		"from Docker, again":    "publish 2; shop 2; down 2; move 1; shop 1",
		"preview of CI's":       "shop 1 build; shop 2 ci build; preview 2; shop 3 ci build; preview 2",
	} {
		t.Run(name, func(t *testing.T) {
			p := newProjects(t)
			for step := range strings.SplitSeq(script, "; ") {
				t.Log(step)
				p.step(step)
			}
		})
	}
}

// projects runs Compose projects that use app:latest in the service web and in a migration. It is also
// the cluster's node.
type projects struct {
	*apitest.Images
	w         *apitest.World
	admin, ci skeinv1connect.ImageServiceClient
	advance   func(time.Duration)
	histories map[string]*release.History
	published int // 0 while the registry is down
	lost      string
	manifests map[string]string // of the indexes that differ from an earlier image only in attestations
}

func newProjects(t *testing.T) *projects {
	w := apitest.New(t)
	p := &projects{Images: w.Images, w: w, advance: w.StopClock(), histories: map[string]*release.History{}}
	w.Server.Cfg.ImageManager = p
	p.admin = imageClient(w)
	p.ci = tokenClient(w, "edit", "shop")
	return p
}

func (p *projects) Inspect(_ context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error) {
	img := object.ImageOf(p.w.Consensus.Store(), ref)
	_, digest, pinned := strings.Cut(ref, "@")
	switch {
	case pinned && digest == p.lost:
		return nil, connect.NewError(connect.CodeNotFound, "no such image")
	case pinned:
		return &skeinv1.InspectImageResponse{Digest: digest}, nil
	case img == nil:
	case img.Spec.Digest == p.lost && policy == skeinv1.PullPolicy_PULL_POLICY_NEVER:
		return nil, connect.NewError(connect.CodeFailedPrecondition, "no node has it")
	case img.Spec.Digest == p.lost:
	case !img.Spec.Registry, policy != skeinv1.PullPolicy_PULL_POLICY_ALWAYS:
		return &skeinv1.InspectImageResponse{Digest: img.Spec.Digest}, nil
	case p.published == 0:
		return &skeinv1.InspectImageResponse{Digest: img.Spec.Digest, Stale: "unreachable"}, nil
	}
	return &skeinv1.InspectImageResponse{Digest: digestOf(p.published), Resolved: true}, nil
}

func (p *projects) Variants(ctx context.Context, q autoupdate.Query, digest string) (autoupdate.Variants, error) {
	return p.Images.Variants(ctx, q, cmp.Or(p.manifests[digest], digest))
}

func (p *projects) must(err error) {
	p.w.T.Helper()
	if err != nil {
		p.w.T.Fatal(err)
	}
}

// step runs "COMMAND N [OPTION...]". Commands other than an apply concern the project shop.
func (p *projects) step(step string) {
	p.advance(time.Minute)
	words := strings.Fields(step)
	n, err := strconv.Atoi(words[1])
	p.must(err)

	switch words[0] {
	case "wait":
		p.advance(time.Duration(n) * time.Hour)
	case "publish":
		p.published = n
	case "attest":
		p.manifests = map[string]string{digestOf(n): digestOf(p.published)}
		p.published = n
	case "claim":
		p.w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: projectMeta("shop", "data")})
	case "refused":
		got, err := p.admin.InspectImage(p.w.T.Context(), &skeinv1.InspectImageRequest{Reference: "app", Namespace: "shop"})
		if !strings.Contains(fmt.Sprint(err), "could damage its data") {
			p.w.T.Fatalf("InspectImage() = %v, %v; want a refusal to replace image %d", got, err, n)
		}
	case "lose":
		p.lost = digestOf(n)
	case "push":
		p.push(p.admin, &skeinv1.PushStart{Namespace: "default"}, n)
	case "move":
		p.move(n)
	case "pull":
		p.pull(n)
	case "undo":
		p.record("shop", release.ByUndo, n)
	case "restore": // a backup has no history
		delete(p.histories, "shop")
		p.record("shop", release.Found, n)
		saved := []*object.Image{object.ImageOf(p.w.Consensus.Store(), "app:latest")}
		p.must(p.w.Server.KeepRestoredDigests(p.w.T.Context(), "shop", saved))
	case "worker":
		p.w.Put(deployment("shop", "worker", n))
	case "roll-back":
		failed := deployment("shop", "web", n+1)
		failed.Annotations = map[string]string{object.AnnotationRollbackTarget: `{"revision": "web-1"}`}
		p.w.Put(failed)
		revision := &object.Revision{TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: object.KindRevision}, ObjectMeta: projectMeta("shop", "web-1")}
		revision.Spec.Template = pinnedTemplate(n)
		p.w.Put(revision)
	case "down":
		refs := []*skeinv1.ObjectRef{{Kind: "deployment", Namespace: "shop", Name: "web"}, {Kind: "job", Namespace: "shop", Name: "migrate"}}
		_, err := p.w.Root.Delete(p.w.T.Context(), &skeinv1.DeleteRequest{Objects: refs})
		p.must(err)
	default:
		p.apply(words[0], n, words[2:])
	}
}

func (p *projects) apply(namespace string, want int, options []string) {
	client := p.admin
	req := &skeinv1.InspectImageRequest{Reference: "app", Namespace: namespace}
	if namespace == "preview" {
		req.PreviewOf = "shop"
	}
	for _, option := range options {
		switch option {
		case "ci":
			client = p.ci
		case "dry":
			req.DryRun = true
		case "build":
			p.push(client, &skeinv1.PushStart{Namespace: namespace, Built: true, Preview: namespace == "preview"}, want)
		case "daily":
			req.MaxAgeSeconds = 24 * 3600
			fallthrough
		case "pull":
			req.PullPolicy = skeinv1.PullPolicy_PULL_POLICY_ALWAYS
		}
	}

	got, err := client.InspectImage(p.w.T.Context(), req)
	if err != nil || got.GetDigest() != digestOf(want) {
		p.w.T.Fatalf("InspectImage() = %q, %v; want image %d", got.GetDigest(), err, want)
	}
	if !req.GetDryRun() {
		p.record(namespace, release.ByApply, want)
	}

	rows := p.w.Consensus.Store()
	name := object.ResolveImage(rows, namespace, "app", got.GetDigest())
	tagged := object.ImageOf(rows, name).Spec
	if !tagged.Registry && tagged.Digest != got.GetDigest() && object.ImageOf(rows, object.EarlierImage(name, got.GetDigest())) == nil {
		p.w.T.Fatal("the project's Pods find no record of the pushed image")
	}
}

// record stores the workloads and the history of a release with image n.
func (p *projects) record(namespace string, origin release.Origin, n int) {
	p.advance(time.Second)
	p.w.Put(deployment(namespace, "web", n))
	job := &batchv1.Job{TypeMeta: metav1.TypeMeta{APIVersion: "batch/v1", Kind: object.KindJob}, ObjectMeta: projectMeta(namespace, "migrate")}
	job.Labels[release.LabelComponent] = release.ComponentOnce
	job.Spec.Template = pinnedTemplate(n)
	p.w.Put(job)

	h := p.histories[namespace]
	if h == nil {
		h = &release.History{TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: release.KindHistory}, ObjectMeta: projectMeta(namespace, release.ProjectHistory)}
		p.histories[namespace] = h
	}
	h.Add(release.Release{Origin: origin, At: p.w.Server.Cfg.Now(), Images: []release.Image{{Service: "web", Reference: "app", Digest: digestOf(n)}}})
	h.Trim(func(*release.Release) bool { return false })
	p.w.Put(h)
}

func (p *projects) push(client skeinv1connect.ImageServiceClient, start *skeinv1.PushStart, n int) {
	stream, err := client.PushImage(p.w.T.Context())
	p.must(err)
	defer stream.Close()

	start.Reference = cmp.Or(start.GetReference(), "app:latest")
	start.Entries = []*skeinv1.PushEntry{{Name: "a", Digest: digestOf(n)}}
	p.must(stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Start{Start: start}}))
	_, err = stream.Receive()
	p.must(err)

	p.must(stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Complete{Complete: true}}))
	_ = stream.CloseSend() // the response carries the error
	_, err = stream.Receive()
	p.must(err)
}

// move takes image n from Docker, and runs it.
func (p *projects) move(n int) {
	name := imagename.FromDocker("shop", "app", digestOf(n))
	p.push(p.admin, &skeinv1.PushStart{Namespace: "shop", Reference: name}, n)
	p.record("shop", release.ByApply, n)

	rows := p.w.Consensus.Store()
	if object.ResolveImage(rows, "bank", "app", digestOf(n)) == name || object.ResolveImage(rows, "shop", "app", "") == name {
		p.w.T.Error("a Pod that is not pinned to the image in its namespace gets it")
	}
	if _, err := p.admin.RemoveImage(p.w.T.Context(), &skeinv1.RemoveImageRequest{Reference: name}); !strings.Contains(fmt.Sprint(err), "is used by") {
		p.w.T.Errorf("RemoveImage() = %v, want a refusal", err)
	}
}

// pull runs "skein image pull", during which the node records image n.
func (p *projects) pull(n int) {
	img := object.ImageOf(p.w.Consensus.Store(), "app:latest")
	img.Spec.Digest = digestOf(n)
	p.w.Put(img)
	p.w.Put(&corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: object.KindNode}, ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}})

	stream, err := p.admin.PullImage(p.w.T.Context(), &skeinv1.PullImageRequest{Reference: "app", Nodes: []string{"n1"}})
	p.must(err)
	defer stream.Close()
	for err == nil {
		_, err = stream.Receive()
	}
}

func projectMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(namespace + name), Labels: map[string]string{release.LabelProject: namespace}}
}

func deployment(namespace, name string, n int) *appsv1.Deployment {
	return &appsv1.Deployment{
		TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: object.KindDeployment}, ObjectMeta: projectMeta(namespace, name),
		Spec: appsv1.DeploymentSpec{Template: pinnedTemplate(n)},
	}
}

func pinnedTemplate(n int) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{object.AnnotationImageDigests: fmt.Sprintf(`{"app": %q}`, digestOf(n))}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "app"}}},
	}
}
