package images_test

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func imageClient(w *apitest.World) skeinv1connect.ImageServiceClient {
	return skeinv1connect.NewImageServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func held(ref, digest string, blobs ...string) *skeinv1.HeldImage {
	h := &skeinv1.HeldImage{Image: &skeinv1.ImageEntry{References: []string{ref}, Digest: digest, Size: 100, UsedUnix: 1000}}
	for i, b := range blobs {
		h.Blobs = append(h.Blobs, &skeinv1.HeldBlob{Digest: b, Size: int64(10 * (i + 1))})
	}
	return h
}

func TestJoinImages(t *testing.T) {
	t.Parallel()
	got := images.JoinImages(map[string][]*skeinv1.HeldImage{
		"n1": {held("web:1", "sha256:1", "base", "one"), held("db:1", "sha256:2", "base", "two")},
		"n2": {held("web:1", "sha256:1", "base", "one"), held("alone:1", "sha256:3", "three")},
	})
	want := []*skeinv1.ImageEntry{
		{References: []string{"alone:1"}, Digest: "sha256:3", Size: 100, Nodes: []string{"n2"}, UsedUnix: 1000},
		{References: []string{"db:1"}, Digest: "sha256:2", Size: 100, Shared: 10, Nodes: []string{"n1"}, UsedUnix: 1000},
		{References: []string{"web:1"}, Digest: "sha256:1", Size: 100, Shared: 10, Nodes: []string{"n1", "n2"}, UsedUnix: 1000},
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	table := string(images.FormatImages(got, &skeinv1.ListImagesRequest{Wide: true}, time.Unix(1000+7200, 0)))
	if want := "web:1      1       0.0MB  0.0MB   n1,n2  120m"; !strings.Contains(table, want) {
		t.Errorf("got\n%swant it to contain %q", table, want)
	}
}

// An earlier push of a tag is listed by digest, which is shortened to fit the table.
func TestEarlierImageDigestIsShortened(t *testing.T) {
	t.Parallel()
	ref := "web:1@sha256:" + strings.Repeat("1", 64)
	list := []*skeinv1.ImageEntry{{References: []string{ref}, Digest: strings.TrimPrefix(ref, "web:1@")}}
	for wide, want := range map[bool]string{false: "web:1@sha256:111111111111 ", true: ref + " "} {
		if got := string(images.FormatImages(list, &skeinv1.ListImagesRequest{Wide: wide, NoHeaders: true}, time.Unix(0, 0))); !strings.HasPrefix(got, want) {
			t.Errorf("wide = %v: got %q, want prefix %q", wide, got, want)
		}
	}
}

func TestRemoveImageAcceptsTheListedDigest(t *testing.T) {
	w := apitest.New(t)
	digest := "sha256:" + strings.Repeat("1", 64)
	w.Images.Held = []*skeinv1.HeldImage{held("web:1@"+digest, digest), held("web:1", "sha256:2")}

	_, err := imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1@sha256:222222222222"})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)

	_, err = imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1@sha256:111111111111"})
	if err != nil || len(w.Images.Held) != 1 || w.Images.Held[0].GetImage().GetDigest() == digest {
		t.Errorf("RemoveImage() = %v, and the node has %v", err, w.Images.Held)
	}
}

func TestImagesInUseAreNotRemoved(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "default", UID: "a"},
		Spec: corev1.PodSpec{
			InitContainers: []corev1.Container{{Name: "i", Image: "init:1"}}, Containers: []corev1.Container{{Name: "c", Image: "docker.io/library/web"}},
		},
	})
	w.Images.Held = []*skeinv1.HeldImage{held("web:latest", "sha256:1"), held("init:1", "sha256:2"), held("old:1", "sha256:3")}
	for _, ref := range []string{"web", "web:latest", "init:1"} {
		_, err := imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: ref})
		apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
	}
	if len(w.Images.Removals) > 0 {
		t.Errorf("nodes were asked to remove %v", w.Images.Removals)
	}
	if _, err := imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "init:1", Force: true}); err != nil {
		t.Errorf("RemoveImage() with force: %v", err)
	}
	out, err := imageClient(w).PruneImages(t.Context(), &skeinv1.PruneImagesRequest{DryRun: true})
	if err != nil || len(out.GetNodes()) != 1 || len(w.Images.Held) != 2 {
		t.Fatalf("dry-run PruneImages() = %v, %v with %d images left; want one node reported and 2 images left", out, err, len(w.Images.Held))
	}
	if _, err = imageClient(w).PruneImages(t.Context(), &skeinv1.PruneImagesRequest{}); err != nil || len(w.Images.Held) != 1 {
		t.Errorf("prune left %v, %v; want the one in use", w.Images.Held, err)
	}
	_, err = imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "nobody:1"})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

// A pushed image is not in any registry. After its tag moves, the image must stay recorded for as
// long as a Revision runs it.
func TestReplacedPushedImageIsKeptWhileInUse(t *testing.T) {
	w := apitest.New(t)
	digest := func(s string) string { return "sha256:" + strings.Repeat(s, 64) }
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{
		Name: "app-1", Namespace: "default", UID: "r", Annotations: map[string]string{object.AnnotationImages: `{"c":"` + digest("1") + `"}`},
	}}
	w.Put(rev)
	push := func(digit string, want ...string) {
		t.Helper()
		if err := w.Server.Name(t.Context(), object.ImageSpec{Reference: "app:v3", Digest: digest(digit)}); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, row := range w.Consensus.Store().List(object.KindImage, "", "") {
			img, err := object.Decode[object.Image](row)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, img.Spec.Reference+" "+img.Spec.Digest[7:8])
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("after push %s: got images %v, want %v", digit, got, want)
		}
	}
	push("1", "app:v3 1")
	push("2", "app:v3 2", "app:v3@"+digest("1")+" 1")
	_, err := imageClient(w).RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "app:v3@" + digest("1")})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
	push("3", "app:v3 3", "app:v3@"+digest("1")+" 1")
	if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(object.KeyOf(rev), object.AnyVersion)}}); err != nil {
		t.Fatal(err)
	}
	push("4", "app:v3 4")
}

func TestPullImageReportsResult(t *testing.T) {
	w := apitest.New(t)
	for _, fails := range []bool{false, true} {
		w.Images.FailPulls = fails
		stream, err := imageClient(w).PullImage(t.Context(), &skeinv1.PullImageRequest{Reference: "web:1", Nodes: []string{"n1"}})
		if err != nil {
			t.Fatal(err)
		}
		var last *skeinv1.ImagePull
		for {
			msg, err := stream.Receive()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			last = msg.GetPull()
		}
		if !last.GetDone() || (last.GetError() != "") != fails || last.GetNode() != "n1" {
			t.Errorf("last message is %v, want failure = %v", last, fails)
		}
		_ = stream.Close()
	}
	stream, err := imageClient(w).PullImage(t.Context(), &skeinv1.PullImageRequest{Reference: "web:1", Nodes: []string{"n9"}})
	apitest.WantError(t, apitest.FirstError(stream, err), connect.CodeNotFound, backend.ExitFailed)
}

// Only the entries that no node has are uploaded.
func TestPushImageUploadsOnlyMissingEntries(t *testing.T) {
	t.Parallel()
	entry := func(name, digest string, size int) *skeinv1.PushEntry {
		return &skeinv1.PushEntry{Name: name, Digest: "sha256:" + digest, Size: int64(size)}
	}
	start := &skeinv1.PushStart{Reference: "app:v3", Entries: []*skeinv1.PushEntry{
		entry("a", "here", 5), entry("b", "new", 10), entry("c", "elsewhere", 7), entry("d", "newer", 3),
	}}
	part := func(i int32, text string) *skeinv1.PushImageRequest {
		return &skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Part{Part: &skeinv1.PushPart{Entry: i, Chunk: []byte(text)}}}
	}
	complete := &skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Complete{Complete: true}}
	tests := map[string]struct {
		parts []*skeinv1.PushImageRequest
		want  string // error substring
	}{
		"in pieces":          {parts: []*skeinv1.PushImageRequest{part(1, "01234"), part(1, "56789"), part(3, "abc"), complete}},
		"out of order":       {parts: []*skeinv1.PushImageRequest{part(3, "abc"), complete}, want: "expected part 1"},
		"too short":          {parts: []*skeinv1.PushImageRequest{part(1, "01234"), complete}, want: "unexpected EOF"},
		"too long":           {parts: []*skeinv1.PushImageRequest{part(1, "0123456789x"), part(3, "abc"), complete}, want: "invalid archive part"},
		"client disconnects": {parts: []*skeinv1.PushImageRequest{part(1, "0123456789")}, want: "was interrupted"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			stream, err := imageClient(w).PushImage(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = stream.Close() }()
			if err := stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Start{Start: start}}); err != nil {
				t.Fatal(err)
			}
			needs, err := stream.Receive()
			if err != nil || !slices.Equal(needs.GetNeeds().GetEntries(), []int32{1, 3}) {
				t.Fatalf("got needs %v, %v; want entries 1 and 3", needs, err)
			}
			for _, p := range tt.parts {
				_ = stream.Send(p) // the response carries the error
			}
			_ = stream.CloseSend()
			last, err := stream.Receive()
			if tt.want != "" {
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, %v; want an error containing %q", last, err, tt.want)
				}
				return
			}
			done := last.GetDone()
			if err != nil || done.GetBytes() != 13 || done.GetImages()[0].GetMediaType() != "map[1:0123456789 2:from n2 3:abc]" {
				t.Errorf("PushImage() = %v, %v; want 13 bytes uploaded and entry 2 fetched from n2", done, err)
			}
		})
	}
}
