package images_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// twoTenants has the namespaces shop and bank, whose tokens have pushed images 1 and 2 as app:latest.
type twoTenants struct {
	*apitest.World
	admin, shop skeinv1connect.ImageServiceClient
	advance     func(time.Duration)
}

func newTwoTenants(t *testing.T) *twoTenants {
	w := &twoTenants{World: apitest.New(t)}
	w.advance = w.StopClock()
	w.admin = imageClient(w.World)
	w.shop = tokenClient(w.World, "edit", "shop")

	w.push(w.shop, "", 1)
	w.push(tokenClient(w.World, "edit", "bank"), "", 2)
	return w
}

// push pushes image n as app:latest, a minute after the previous push, and returns the warnings.
func (w *twoTenants) push(client skeinv1connect.ImageServiceClient, namespace string, n int) string {
	w.T.Helper()
	w.advance(time.Minute)
	stream, err := client.PushImage(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	defer stream.Close()

	start := &skeinv1.PushStart{Reference: "app:latest", Namespace: namespace, Entries: []*skeinv1.PushEntry{{Name: "a", Digest: digestOf(n)}}}
	var response *skeinv1.PushImageResponse
	for _, request := range []*skeinv1.PushImageRequest{
		{Message: &skeinv1.PushImageRequest_Start{Start: start}},
		{Message: &skeinv1.PushImageRequest_Complete{Complete: true}},
	} {
		_ = stream.Send(request) // the response carries the error
		if request.GetComplete() {
			_ = stream.CloseSend()
		}
		if response, err = stream.Receive(); err != nil {
			w.T.Fatal(err)
		}
	}
	return strings.Join(response.GetDone().GetWarnings(), "\n")
}

// wantInspected checks which image an apply in shop gets.
func (w *twoTenants) wantInspected(client skeinv1connect.ImageServiceClient, dryRun bool, want int) {
	w.T.Helper()
	w.Images.Registry = map[string]string{} // the fake node reads this instead of the store
	for _, ref := range []string{"app:latest", object.NamespaceImage("shop", "app:latest")} {
		if img := object.ImageOf(w.Consensus.Store(), ref); img != nil {
			w.Images.Registry[ref] = img.Spec.Digest
		}
	}

	got, err := client.InspectImage(w.T.Context(), &skeinv1.InspectImageRequest{Reference: "app", Namespace: "shop", DryRun: dryRun})
	if err != nil || got.GetDigest() != digestOf(want) {
		w.T.Errorf("InspectImage() = %q, %v; want image %d", got.GetDigest(), err, want)
	}
}

// wantResolved checks which images the Pods of both namespaces get.
func (w *twoTenants) wantResolved(shop, bank int) {
	w.T.Helper()
	for namespace, want := range map[string]int{"shop": shop, "bank": bank} {
		if got := resolved(w.World, namespace, "app:latest"); got != digestOf(want) {
			w.T.Errorf("%s gets %q, want image %d", namespace, got, want)
		}
	}
}

func TestAdministratorDeploysNewerSharedImage(t *testing.T) {
	w := newTwoTenants(t)
	if got := w.push(w.admin, "default", 3); !strings.Contains(got, "in namespace bank, shop") {
		t.Errorf("the push warns %q, want the namespaces that hide the image", got)
	}

	w.wantInspected(w.shop, false, 1)
	w.wantInspected(w.admin, true, 3)
	w.wantResolved(1, 2)

	w.wantInspected(w.admin, false, 3)
	w.wantResolved(3, 2)
	w.wantInspected(w.shop, false, 3) // CI does not revert the fix

	w.push(w.shop, "", 4)
	w.wantInspected(w.admin, false, 4)
	w.wantResolved(4, 2)
	if got := resolved(w.World, "default", "app:latest"); got != digestOf(3) {
		t.Errorf("the shared image is %q, want image 3", got)
	}
}

func TestPushReplacesImageOfItsNamespace(t *testing.T) {
	w := newTwoTenants(t)
	w.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: shop, annotations: {compose.skein.dev/image-digests: '{"app:latest":"` +
		digestOf(1) + `"}'}}, spec: {containers: [{name: c, image: "app:latest"}]}}`)

	if got := w.push(w.admin, "shop", 3); !strings.Contains(got, "in namespace bank, until") {
		t.Errorf("the push warns %q, want only bank", got)
	}
	w.wantResolved(3, 2)

	running := object.EarlierImage(object.NamespaceImage("shop", "app:latest"), digestOf(1))
	if object.ImageOf(w.Consensus.Store(), running) == nil {
		t.Error("the image that the Pod runs has no record")
	}
}

func TestRegistryImageDoesNotReplaceNamespaceImage(t *testing.T) {
	w := newTwoTenants(t)
	w.advance(time.Minute)
	w.Images.Registry = map[string]string{"app:latest": digestOf(3)}
	pull := &skeinv1.InspectImageRequest{Reference: "app", Namespace: "default", PullPolicy: skeinv1.PullPolicy_PULL_POLICY_ALWAYS}
	if _, err := w.admin.InspectImage(t.Context(), pull); err != nil {
		t.Fatal(err)
	}

	w.wantInspected(w.admin, false, 1)
	w.wantResolved(1, 2)
}

// A push overrides an undo only if it is newer, so the namespace's own tag needs its time.
func TestPushOfAnUnchangedImageCounts(t *testing.T) {
	w := newTwoTenants(t)
	pushedAt := func() string {
		return object.ImageOf(w.Consensus.Store(), object.NamespaceImage("shop", "app:latest")).Annotations["image.skein.dev/pushed"]
	}
	w.push(w.admin, "shop", 3)
	first := pushedAt()

	w.push(w.admin, "shop", 3)

	if got := pushedAt(); got == first {
		t.Errorf("the time of the push is still %s", got)
	}
}
