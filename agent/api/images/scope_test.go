package images_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// tokenClient returns a client whose token is limited to a namespace, which it creates.
func tokenClient(w *apitest.World, role, namespace string) skeinv1connect.ImageServiceClient {
	w.T.Helper()
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: " + namespace + "}}")
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: namespace})
	if err != nil {
		w.T.Fatal(err)
	}
	return skeinv1connect.NewImageServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
}

func digestOf(n int) string { return fmt.Sprintf("sha256:%064d", n) }

// beginPush starts the push of an image with digestOf(n), and returns a function that completes it.
func beginPush(w *apitest.World, client skeinv1connect.ImageServiceClient, namespace, ref string, n int) (finish func() error) {
	stream, err := client.PushImage(w.T.Context())
	if err != nil {
		return func() error { return err }
	}
	start := &skeinv1.PushStart{Reference: ref, Namespace: namespace, Entries: []*skeinv1.PushEntry{{Name: "a", Digest: digestOf(n)}}}
	_ = stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Start{Start: start}}) // the response carries the error
	_, err = stream.Receive()
	return func() error {
		defer stream.Close()
		if err != nil {
			return err
		}
		_ = stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Complete{Complete: true}})
		_ = stream.CloseSend()
		last, err := stream.Receive()
		for _, img := range last.GetDone().GetImages() {
			w.Images.Held = append(w.Images.Held, held(img.GetReference(), img.GetDigest()))
		}
		return err
	}
}

func mustPush(w *apitest.World, client skeinv1connect.ImageServiceClient, ref string, n int) {
	w.T.Helper()
	if err := beginPush(w, client, "", ref, n)(); err != nil {
		w.T.Fatalf("push %s: %v", ref, err)
	}
}

// resolved returns the digest that a Pod of a namespace gets for ref, or "" if it would be pulled.
func resolved(w *apitest.World, namespace, ref string) string {
	rows := w.Consensus.Store()
	if img := object.ImageOf(rows, object.ResolveImage(rows, namespace, ref, "")); img != nil {
		return img.Spec.Digest
	}
	return ""
}

func TestNamespaceTokenCannotAffectOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	shop, bank := tokenClient(w, "edit", "shop"), tokenClient(w, "edit", "bank")
	mustPush(w, imageClient(w), "web:1", 1)
	mustPush(w, shop, "web:1", 2)
	mustPush(w, shop, "postgres:17", 3)
	mustPush(w, bank, "ledger:1", 4)
	mustPush(w, shop, "ledger:1", 5)
	check := func(want map[string]int) {
		t.Helper()
		for key, n := range want {
			namespace, ref, _ := strings.Cut(key, " ")
			if got := resolved(w, namespace, ref); n == 0 && got != "" || n > 0 && got != digestOf(n) {
				t.Errorf("%s resolves to %q, want image %d", key, got, n)
			}
		}
	}
	check(map[string]int{"shop web:1": 2, "bank web:1": 1, "shop postgres:17": 3, "bank postgres:17": 0, "bank ledger:1": 4, "shop ledger:1": 5})

	foreign := object.NamespaceImage("bank", "ledger:1")
	for _, target := range [][2]string{{"bank", "ledger:1"}, {"shop", foreign}} {
		namespace, ref := target[0], target[1]
		for _, err := range []error{
			beginPush(w, shop, namespace, ref, 6)(),
			apitest.ErrorOf(shop.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Namespace: namespace, Reference: ref, Force: true})),
			apitest.ErrorOf(shop.ExpireImages(t.Context(), &skeinv1.ExpireImagesRequest{Namespace: namespace, Repository: strings.TrimSuffix(ref, ":1"), Set: &skeinv1.ImageExpiry{Keep: 1}})),
		} {
			apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
		}
	}
	apitest.WantError(t, beginPush(w, shop, "", "", 6)(), connect.CodeInvalidArgument, backend.ExitUsage)
	apitest.WantError(t, beginPush(w, tokenClient(w, "view", "shop"), "", "web:1", 6)(), connect.CodePermissionDenied, backend.ExitDenied)
	_, err := bank.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1", Force: true})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	if _, err := shop.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1"}); err != nil {
		t.Fatal(err)
	}
	check(map[string]int{"shop web:1": 1, "bank web:1": 1, "bank ledger:1": 4})

	list, err := shop.ListImages(t.Context(), &skeinv1.ListImagesRequest{})
	var names []string
	for _, e := range list.GetImages() {
		names = append(names, e.GetReferences()...)
	}
	if diff := cmp.Diff([]string{"ledger:1", "postgres:17"}, names); diff != "" || err != nil {
		t.Errorf("ListImages(): %v (-want +got):\n%s", err, diff)
	}
}

func TestNamespaceImageInUseIsNotRemoved(t *testing.T) {
	w := apitest.New(t)
	shop := tokenClient(w, "edit", "shop")
	mustPush(w, shop, "web:1", 1)
	w.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: shop}, spec: {containers: [{name: c, image: "web:1"}]}}`)
	_, err := shop.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1"})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
}

// A node may store its copy of an image under the name that is being removed.
func TestRemovalKeepsImageWithAnotherName(t *testing.T) {
	w := apitest.New(t)
	shop := tokenClient(w, "edit", "shop")
	mustPush(w, imageClient(w), "base:1", 1)
	w.Images.Held = nil
	mustPush(w, shop, "mine:1", 1)
	w.Images.Copied = nil
	if _, err := shop.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "mine:1"}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(w.Images.Copied, []string{"base:1"}) {
		t.Errorf("the node tagged %q, want base:1", w.Images.Copied)
	}
}
