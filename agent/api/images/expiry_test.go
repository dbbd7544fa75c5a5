package images_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// expiring is a namespace whose pipeline pushes one image per hour.
type expiring struct {
	*apitest.World
	client  skeinv1connect.ImageServiceClient
	advance func(time.Duration)
}

func newExpiring(t *testing.T, tags int) *expiring {
	w := apitest.New(t)
	e := &expiring{World: w, advance: w.StopClock()}
	e.client = tokenClient(w, "edit", "shop")
	for n := 1; n <= tags; n++ {
		e.push(n)
	}
	return e
}

func (e *expiring) push(n int) {
	e.T.Helper()
	e.advance(time.Hour)
	mustPush(e.World, e.client, fmt.Sprint("web:", n), n)
}

func (e *expiring) set(req *skeinv1.ExpireImagesRequest) (expired string) {
	e.T.Helper()
	req.Repository = "web"
	out, err := e.client.ExpireImages(e.T.Context(), req)
	if err != nil {
		e.T.Fatal(err)
	}
	return strings.Join(out.GetRepositories()[0].GetExpired(), " ")
}

// want applies the rules, and checks which of the tags 1 to 9 the cluster and the node still have.
func (e *expiring) want(tags string) {
	e.T.Helper()
	if _, err := e.Server.RemoveExpiredImages(e.T.Context()); err != nil {
		e.T.Fatal(err)
	}
	var recorded, stored string
	for _, tag := range strings.Split("123456789", "") {
		ref := object.NamespaceImage("shop", "web:"+tag)
		if object.ImageOf(e.Consensus.Store(), ref) != nil {
			recorded += tag
		}
		if slices.ContainsFunc(e.Images.Held, func(h *skeinv1.HeldImage) bool { return slices.Contains(h.GetImage().GetReferences(), ref) }) {
			stored += tag
		}
	}
	if recorded != tags || stored != tags {
		e.T.Errorf("the cluster has tags %s and the node has %s, want %s", recorded, stored, tags)
	}
}

func TestExpiryFollowsTheRule(t *testing.T) {
	e := newExpiring(t, 5)
	mustPush(e.World, imageClient(e.World), "web:1", 11)
	mustPush(e.World, imageClient(e.World), "web:2", 12)
	e.want("12345")
	if got := e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 3}, DryRun: true}); got != "web:2 web:1" {
		t.Errorf("a dry run lists %q, want web:2 and web:1", got)
	}
	e.want("12345")

	e.push(1) // now the newest
	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 3}})
	e.want("145")
	for n := 6; n <= 8; n++ {
		e.push(n)
	}
	e.want("678")
	e.push(9) // the rule has outlasted the tags that it was set on
	e.want("789")

	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 1, OlderThanMs: (90 * time.Minute).Milliseconds()}})
	e.want("89")
	e.advance(1000 * time.Hour)
	e.want("9")

	e.set(&skeinv1.ExpireImagesRequest{Clear: true})
	e.push(1)
	e.push(2)
	e.want("129")
	if resolved(e.World, "default", "web:1") != digestOf(11) {
		t.Error("a namespace's rule removed a shared image")
	}
	if !slices.ContainsFunc(e.Duties.Events, func(ev *corev1.Event) bool { return ev.Reason == "ImageExpired" }) {
		t.Error("no Event records the removals")
	}
}

func TestImagesInUseNeverExpire(t *testing.T) {
	e := newExpiring(t, 8)
	spec := func(image string) string {
		return `{restartPolicy: Never, containers: [{name: c, image: "` + image + `"}]}`
	}
	e.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: tag, namespace: shop}, spec: ` + spec("docker.io/library/web:1") + `}`)
	e.MustApply(`{apiVersion: batch/v1, kind: CronJob, metadata: {name: idle, namespace: shop}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: ` + spec("web:2") + `}}}}}`)
	e.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: digest, namespace: shop}, spec: ` + spec("web@"+digestOf(3)) + `}`)
	e.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: unrelated, namespace: default}, spec: ` + spec("web:6") + `}`)
	old := &object.Revision{ObjectMeta: metav1.ObjectMeta{
		Name: "web-1", Namespace: "shop", UID: "r", Annotations: map[string]string{object.AnnotationImages: `{"c":"` + digestOf(5) + `"}`},
	}}
	old.Spec.Template.Spec.InitContainers = []corev1.Container{{Name: "i", Image: "web:4"}}
	e.Put(old)
	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 1}})
	e.want("123458")
}

func TestTagDoesNotExpireDuringItsPush(t *testing.T) {
	e := newExpiring(t, 3)
	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 1}})
	finish := beginPush(e.World, e.client, "", "web:1", 1)
	e.want("13")
	if err := finish(); err != nil {
		t.Fatal(err)
	}
}

func TestInvalidExpiryRules(t *testing.T) {
	e := newExpiring(t, 1)
	rule := &skeinv1.ImageExpiry{Keep: 1}
	for _, req := range []*skeinv1.ExpireImagesRequest{
		{Set: rule},
		{Repository: "web:1", Set: rule},
		{Repository: "web", Set: rule, Clear: true},
		{Repository: "web", Set: &skeinv1.ImageExpiry{}},
		{Repository: "web", Set: &skeinv1.ImageExpiry{Keep: 1, OlderThanMs: -1}},
		{Repository: "web", Set: &skeinv1.ImageExpiry{Keep: 1, OlderThanMs: 1 << 62}},
	} {
		apitest.WantError(t, apitest.ErrorOf(e.client.ExpireImages(t.Context(), req)), connect.CodeInvalidArgument, backend.ExitUsage)
	}
	_, err := e.client.ExpireImages(t.Context(), &skeinv1.ExpireImagesRequest{Repository: "other", Set: rule})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	_, err = tokenClient(e.World, "view", "shop").ExpireImages(t.Context(), &skeinv1.ExpireImagesRequest{Repository: "web", Set: rule})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}

// saved returns the images that a backup would hold.
func (e *expiring) saved(tags ...int) (out []*object.Image) {
	for _, n := range tags {
		out = append(out, object.ImageOf(e.Consensus.Store(), object.NamespaceImage("shop", fmt.Sprint("web:", n))))
	}
	return out
}

func TestRestoredTagsDoNotDisplaceNewerOnes(t *testing.T) {
	e := newExpiring(t, 4)
	saved := e.saved(1, 2)
	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 2}})
	e.want("34")
	e.Server.PauseExpiry("restore")
	e.push(2)
	e.push(1)
	e.want("1234")
	if err := e.Server.RestorePushTimes(e.T.Context(), saved); err != nil {
		t.Fatal(err)
	}
	e.Server.ResumeExpiry("restore")
	e.want("34")

	e.Server.PauseExpiry("abandoned")
	e.push(5)
	e.advance(24 * time.Hour)
	e.want("45")
}

func TestRestoredRuleRemovesOnlySavedImages(t *testing.T) {
	e := newExpiring(t, 3)
	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 1}})
	saved := e.saved(1, 2, 3)
	e.set(&skeinv1.ExpireImagesRequest{Clear: true})
	for i, want := range []string{"123", "3"} {
		if err := e.Server.RestoreExpiryRules(e.T.Context(), saved[1-i:]); err != nil {
			t.Fatal(err)
		}
		e.want(want)
	}
}
