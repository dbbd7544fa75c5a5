package clusterbackups_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// takeFromDocker stores an image of the namespace shop, whose one layer occurs twice.
func (w *world) takeFromDocker(id string) *object.Image {
	add := func(data string) string {
		w.blobs.data[digest.FromString(data).String()] = data
		return fmt.Sprintf(`{"digest":%q,"size":%d}`, digest.FromString(data), len(data))
	}
	manifest := fmt.Sprintf(`{"config":%s,"layers":[%s,%[2]s]}`, add("config "+id), add("files"))
	add(manifest)

	name := imagename.FromDocker("shop", "web:1", id)
	img := &object.Image{
		ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(name), UID: "moved"},
		Spec:       object.ImageSpec{Reference: name, Digest: digest.FromString(manifest).String()},
	}
	w.Put(img)
	return img
}

func (w *world) exportImage(req *skeinv1.ExportImageRequest) (about *skeinv1.ExportedImage, files []string, _ error) {
	stream, err := w.client.ExportImage(w.T.Context(), req)
	if err != nil {
		return nil, nil, err
	}
	defer stream.Close()

	var archive bytes.Buffer
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, nil, err
		}
		if msg.GetImage() != nil {
			about = msg.GetImage()
		}
		archive.Write(msg.GetChunk())
	}

	r := tar.NewReader(&archive)
	for _, err := r.Next(); err == nil; _, err = r.Next() {
		text, _ := io.ReadAll(r)
		files = append(files, string(text))
	}
	return about, files, nil
}

func TestExportImage(t *testing.T) {
	w := startShop(t)
	img := w.takeFromDocker("1")
	req := &skeinv1.ExportImageRequest{Namespace: "shop", Reference: "web:1", Digest: img.Spec.Digest, Architecture: "amd64", Tag: "web:new"}

	about, files, err := w.exportImage(req)
	config := digest.FromString("config 1")
	list := fmt.Sprintf(`[{"Config":"blobs/sha256/%s","RepoTags":["web:new"],"Layers":["blobs/sha256/%s","blobs/sha256/%[2]s"]}]`,
		config.Encoded(), digest.FromString("files").Encoded())
	if err != nil || !slices.Equal(files, []string{"config 1", "files", list}) {
		t.Errorf("the archive has %q: %v", files, err)
	}
	if about.GetId() != config.String() || about.GetStoredAs() != img.Spec.Reference || about.GetPushed() {
		t.Errorf("the image is %v", about)
	}

	w.blobs.data[digest.FromString("files").String()] = "FILES"
	if _, _, err := w.exportImage(req); err == nil {
		t.Error("a corrupt layer was exported")
	}
	delete(w.blobs.data, digest.FromString("files").String())
	if _, _, err := w.exportImage(req); connect.CodeOf(err) != connect.CodeNotFound {
		t.Errorf("without its layer: %v", err)
	}

	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	w.client = skeinv1connect.NewClusterBackupServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	if _, _, err := w.exportImage(req); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("with the edit role: %v", err)
	}
}

func TestBackupHasTheImagesFromDockerThatRun(t *testing.T) {
	w := startShop(t)
	running := w.takeFromDocker("1")
	w.takeFromDocker("2")
	w.MustApply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop, annotations: {%s: '{"web:1": %q}'}},
  spec: {containers: [{name: c, image: "web:1"}]}}`, object.AnnotationImageDigests, running.Spec.Digest))

	for _, namespace := range []string{"", "shop"} {
		if images := string(w.mustExport(namespace).image); !strings.Contains(images, "config 1") || strings.Contains(images, "config 2") {
			t.Errorf("the backup of %q lacks the running image, or has the unused one", namespace)
		}
	}
}
