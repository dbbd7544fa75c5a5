package updates_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/agent/leader/updates/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	day  = 24 * time.Hour
	shop = "shop"
	app  = "app:1"
	db   = "db:1"
)

// A world runs the controller against a fake registry and fake releases. It starts on a Saturday at
// 00:00 UTC, with one amd64 node and a project that runs the builds "app1" and "db1".
type world struct {
	*leadertest.World
	controller *updates.Controller
	stop       func()

	mu sync.Mutex
	fakes
}

type fakes struct {
	tags      map[string]string              // digests by reference
	builds    map[string]autoupdate.Variants // by digest
	names     map[string]string              // of the builds, by digest
	failure   error                          // of the registry
	afterHead func()
	heads     []autoupdate.Query
	reads     int

	neighbors []string
	refusal   error
	result    release.Release // of the next updates
	submitted []string        // as in "Tue 03:00 app2 db2"
}

var passed = release.Release{Outcome: release.Succeeded, Verdict: release.VerdictPassed}

func undone(verdict release.Verdict) release.Release {
	return release.Release{Outcome: release.RolledBack, Verdict: verdict}
}

func inWorld(t *testing.T, test func(*world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: leadertest.New(t, "amd64")}
		w.fakes = fakes{tags: map[string]string{}, builds: map[string]autoupdate.Variants{}, names: map[string]string{}, result: passed}
		w.putNode("amd64")
		w.push(app, "app1")
		w.push(db, "db1")
		w.deploy(shop)

		w.startTerm()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) startTerm() {
	term := controller.NewTerm(w.TermConfig(), slog.New(slog.NewTextHandler(w.T.Output(), nil)))
	w.controller = updates.New(term, w, w)

	ctx, cancel := context.WithCancel(w.Ctx)
	var group sync.WaitGroup
	group.Go(func() { _ = term.Cache.Follow(ctx, w.Store) }) // ends with ctx
	<-term.Cache.Synced
	group.Go(func() { w.check(w.controller.Run(ctx)) })
	w.stop = func() {
		cancel()
		group.Wait()
		term.Close()
	}
	synctest.Wait()
}

func (w *world) changeLeader() {
	w.stop()
	w.startTerm()
}

func (w *world) check(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Error(err)
	}
}

func (w *world) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// set changes the fakes.
func (w *world) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *world) seen() fakes {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fakes
}

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(namespace + name), Labels: map[string]string{release.LabelProject: namespace}}
}

// putNode stores a node that has just become ready, and has some builds.
func (w *world) putNode(architecture string, builds ...string) {
	node := &corev1.Node{ObjectMeta: meta("", architecture)}
	node.Labels[corev1.LabelArchStable] = architecture
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	for _, build := range builds {
		node.Status.Images = append(node.Status.Images, corev1.ContainerImage{Names: []string{digestOf(build)}})
	}
	w.Put(node)
}

func rule(reference string) autoupdate.Rule {
	return autoupdate.Rule{
		Reference: reference, Mode: autoupdate.Auto, Window: autoupdate.DefaultWindow, MinAge: autoupdate.DefaultMinAge, Interval: autoupdate.DefaultInterval,
	}
}

// eager is a rule without a minimum age.
func eager(reference string) autoupdate.Rule {
	r := rule(reference)
	r.MinAge = 0
	return r
}

func (w *world) follow(namespace string, rules ...autoupdate.Rule) {
	text, err := json.Marshal(autoupdate.Policy{Rules: rules})
	w.check(err)
	config := &corev1.ConfigMap{ObjectMeta: meta(namespace, autoupdate.ObjectName), Data: map[string]string{autoupdate.PolicyKey: string(text)}}
	config.Labels[autoupdate.Label] = autoupdate.PolicyKey
	w.Put(config)
	synctest.Wait()
}

func digestOf(build string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(build))) }

func variant(architecture, build string) autoupdate.Variant {
	return autoupdate.Variant{Manifest: digestOf(architecture + build), Architecture: architecture}
}

func (w *world) push(reference, build string) {
	w.pushIndex(reference, build, variant("amd64", build), variant("arm64", build))
}

// pushIndex moves a tag. A zero Variant is missing from the index.
func (w *world) pushIndex(reference, build string, amd64, arm64 autoupdate.Variant) {
	w.set(func() {
		w.tags[reference] = digestOf(build)
		w.names[digestOf(build)] = build
		w.builds[digestOf(build)] = autoupdate.Variants{"amd64": amd64, "arm64": arm64}
	})
}

func (w *world) Latest(_ context.Context, q autoupdate.Query) (string, error) {
	if after := w.seen().afterHead; after != nil {
		defer after()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.heads = append(w.heads, q)
	return w.tags[q.Reference], w.failure
}

func (w *world) Variants(_ context.Context, q autoupdate.Query, digest string) (autoupdate.Variants, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reads++
	variants := maps.Clone(w.builds[digest])
	maps.DeleteFunc(variants, func(name string, v autoupdate.Variant) bool {
		return v.Manifest == "" || !slices.Contains(q.Architectures, name)
	})
	return variants, w.failure
}

func (w *world) SubmitUpdate(_ context.Context, req releases.UpdateRequest) (*skeinv1.SubmitReleaseResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refusal != nil {
		return nil, w.refusal
	}

	if !req.Preview {
		line := time.Now().UTC().Format("Mon 15:04")
		for _, reference := range slices.Sorted(maps.Keys(req.Digests)) {
			line += " " + w.names[req.Digests[reference]]
		}
		w.submitted = append(w.submitted, line)

		r := w.result
		r.ID = req.ID
		r.Origin = release.ByUpdate
		w.release(req.Namespace, r, req.Digests)
	}
	return &skeinv1.SubmitReleaseResponse{Id: req.ID, Plan: &skeinv1.ReleasePlan{}}, nil
}

func (w *world) deploy(namespace string) {
	w.release(namespace, release.Release{Origin: release.ByApply, Outcome: release.Succeeded}, map[string]string{app: digestOf("app1"), db: digestOf("db1")})
}

func (w *world) history(namespace string) *release.History {
	h, err := object.ReadHistory(w.Store, object.ProjectHistoryKey(namespace))
	w.check(err)
	h.UID = "history"
	return h
}

// release records a release with some new digests, followed by the undo if its trial did not pass.
func (w *world) release(namespace string, r release.Release, digests map[string]string) {
	h := w.history(namespace)
	previous := release.Release{Images: []release.Image{{Service: "app", Reference: app}, {Service: "db", Reference: db}}}
	if good := h.Newest(func(r *release.Release) bool { return r.Outcome == release.Succeeded }); good != nil {
		previous = *good
	}
	h.Add(release.Release{ID: r.ID, Outcome: release.InProgress})
	w.Put(h)

	for _, image := range previous.Images {
		image.Digest = cmp.Or(digests[image.Reference], image.Digest)
		r.Images = append(r.Images, image)
		if r.Outcome == release.Succeeded {
			w.Put(deployment(namespace, image.Reference, image.Digest))
		}
	}

	r.Number = h.Head().Number
	*h.Head() = r
	if r.Verdict != "" {
		h.Trial = &release.Trial{ID: r.ID, Number: r.Number, Verdict: r.Verdict, Ended: time.Now()}
	}
	if r.Verdict != "" && r.Outcome == release.RolledBack {
		h.Add(release.Release{Origin: release.ByUndo, Outcome: release.Succeeded, ReturnsTo: previous.Number, Images: previous.Images})
	}
	h.Trim(func(*release.Release) bool { return false })
	w.Put(h)
}

func deployment(namespace, reference, digest string) *appsv1.Deployment {
	name, _, _ := strings.Cut(reference, ":")
	d := &appsv1.Deployment{ObjectMeta: meta(namespace, name)}
	d.Spec.Replicas = new(int32(1))
	d.Spec.Template.Annotations = map[string]string{object.AnnotationImageDigests: fmt.Sprintf("{%q: %q}", reference, digest)}
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: name, Image: reference}}
	return d
}

func (w *world) state() *release.Updates {
	w.T.Helper()
	return leadertest.Decode[release.Updates](w.World, leadertest.MustGet(w.World, object.UpdatesKey(shop)))
}

func (w *world) tag() *release.Tag { return plan.TagOf(w.state(), app) }

// wantCandidate checks the decision about the new image of app.
func (w *world) wantCandidate(state release.CandidateState, reason string) {
	w.T.Helper()
	if c := w.tag().Available; c == nil || c.State != state || !strings.Contains(c.Reason, reason) {
		w.T.Errorf("the candidate is %+v, want %s: %s", c, state, reason)
	}
}

// wantSubmitted checks the updates since its last call.
func (w *world) wantSubmitted(want ...string) {
	w.T.Helper()
	if got := w.seen().submitted; !slices.Equal(got, want) {
		w.T.Errorf("submitted %q, want %q", got, want)
	}
	w.set(func() { w.submitted = nil })
}

func (w *world) wantHeads(want int) {
	w.T.Helper()
	if got := len(w.seen().heads); got != want {
		w.T.Errorf("the registry got %d checks, want %d", got, want)
	}
}

func (w *world) Coverage(context.Context, string, *skeinv1.TrialOptions) (*release.Coverage, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return &release.Coverage{Trial: true, Neighbors: slices.Clone(w.neighbors)}, nil
}
