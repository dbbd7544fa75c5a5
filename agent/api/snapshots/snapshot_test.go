package snapshots_test

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

// A new cluster has no images, so the snapshot must record where each image comes from.
func TestSnapshotIncludesImages(t *testing.T) {
	w := apitest.New(t)
	digest := "sha256:" + strings.Repeat("a", 64)
	for ref, registry := range map[string]bool{"web:1": true, "pushed:1": false} {
		spec := object.ImageSpec{
			Reference: ref, Digest: digest, Size: 7, Registry: registry, Layers: []object.ImageLayer{{Digest: digest, Size: 5}},
		}
		if err := w.Server.Name(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		other := apitest.Start(t)
		if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
			t.Fatal(err)
		}
		row, ok := other.Consensus.Store().Get(state.Key{Kind: object.KindImage, Name: object.ImageName(ref)})
		if !ok {
			t.Fatalf("image %s not found", ref)
		}
		img, err := object.Decode[object.Image](row)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(spec, img.Spec); diff != "" {
			t.Errorf("%s (-before +restored):\n%s", ref, diff)
		}
	}
}

func TestRestoreSnapshot(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	file := w.SaveSnapshot()
	for _, manifest := range []string{
		strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: 5", 1),
		strings.ReplaceAll(apitest.WebManifest, "web", "later"),
	} {
		if _, err := w.Apply(manifest); err != nil {
			t.Fatal(err)
		}
	}
	out, err := w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{DryRun: true, Prune: true})
	if err != nil || w.Replicas("web") != 5 || w.Replicas("later") != 2 {
		t.Fatalf("a dry run modified the cluster: %v, %v", out, err)
	}
	if out, err = w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if w.Replicas("web") != 2 || w.Replicas("later") != 2 || len(out.GetKept()) != 1 || out.GetKept()[0].GetName() != "later" {
		t.Errorf("web has %d replicas, want 2; kept %v, want later", w.Replicas("web"), out.GetKept())
	}
	if _, err = w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{Prune: true}); err != nil || w.Replicas("later") != -1 {
		t.Errorf("an object missing from the snapshot was not pruned (%v)", err)
	}

	// Restore to an empty cluster.
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{}); err != nil || other.Replicas("web") != 2 {
		t.Errorf("in a new cluster web has %d replicas (%v), want 2", other.Replicas("web"), err)
	}
}

func TestCorruptSnapshotChangesNothing(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	file := w.SaveSnapshot()
	if _, err := w.Apply(strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: 5", 1)); err != nil {
		t.Fatal(err)
	}
	altered := bytes.Clone(file)
	altered[len(altered)/2] ^= 1
	for name, bad := range map[string][]byte{"cut": file[:len(file)-20], "altered": altered, "another file": []byte("hello")} {
		_, err := w.RestoreSnapshot(bad, &skeinv1.RestoreSnapshotRequest{})
		apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
		if w.Replicas("web") != 5 {
			t.Fatalf("%s: the cluster was modified", name)
		}
	}
}

// The test searches both the compressed and the decoded file for key material.
func TestSnapshotHasNoKeyMaterial(t *testing.T) {
	w := apitest.New(t)
	canaries := map[string][]byte{}
	canary := func(name string) []byte {
		b := []byte("canary-" + name + "-" + rand.Text())[:32]
		canaries[name] = b
		return b
	}
	at := metav1.Time{Time: time.Now()}
	w.Put(&object.Keyring{ObjectMeta: metav1.ObjectMeta{Name: object.KeyringName, UID: "k"}, Spec: object.KeyringSpec{Keys: []object.SealKey{{Key: canary("gossip"), Created: at}}}})
	w.Put(&object.Authority{ObjectMeta: metav1.ObjectMeta{Name: object.AuthorityName, UID: "a"}, Spec: object.AuthoritySpec{Certificate: []byte("c"), SealedKey: canary("sealed")}})
	issued, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	canaries["token"] = []byte(issued.GetToken())
	rows := w.Consensus.Store().List(object.KindToken, "", "")
	token, err := object.Decode[object.Token](rows[0])
	if err != nil {
		t.Fatal(err)
	}
	canaries["hash"] = []byte(token.Spec.Hash)
	file := w.SaveSnapshot()
	text := bytes.Clone(file)
	header, err := snapshotfile.Read(bytes.NewReader(file), func(o *logv1.Object) error {
		text = append(append(text, o.String()...), o.GetBody()...)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, secret := range canaries {
		for encoding, form := range encodings(secret) {
			if bytes.Contains(text, form) {
				t.Errorf("the file contains the %s (%s)", name, encoding)
			}
		}
	}
	if header.GetLeftOut()[object.KindToken] != 1 || header.GetLeftOut()[object.KindKeyring] != 1 || header.GetLeftOut()[object.KindAuthority] != 1 {
		t.Errorf("left out %v, want one of each", header.GetLeftOut())
	}
}

func TestSnapshotRequiresAdmin(t *testing.T) {
	w := apitest.New(t)
	issued, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	editor := w.Client(w.Server.ClientHandler(), issued.GetToken())
	stream, err := editor.SaveSnapshot(t.Context(), &skeinv1.SaveSnapshotRequest{})
	if err == nil {
		_, err = stream.Receive()
	}
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}

// encodings returns the ways in which b might be encoded in a file.
func encodings(b []byte) map[string][]byte {
	return map[string][]byte{
		"plain": b, "base64": []byte(base64.StdEncoding.EncodeToString(b)), "hex": []byte(hex.EncodeToString(b)),
	}
}

// A Deployment that is restored before its ConfigMap would first roll out with the old ConfigMap.
func TestRestoreOrder(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest + "---\n" + apitest.SecretManifest + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n")
	out, err := w.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	at := map[string]int{}
	for i, a := range out.GetApplied() {
		at[a.GetObject().GetKind()] = i
	}
	if len(at) < 3 || at["namespace"] > at["secret"] || at["secret"] > at["deployment"] {
		t.Errorf("got restore positions %v, want namespace, then secret, then deployment", at)
	}
}

func TestSnapshotRestoresEncryptedSecrets(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.SecretManifest); err != nil {
		t.Fatal(err)
	}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "rev"}}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "db"})
	revisionCopy, err := object.CopyConfig(row, metav1.ObjectMeta{
		Name: "db-1", Namespace: "default", UID: "copy", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)},
		Labels: map[string]string{object.LabelCopy: "true"},
	}, apitest.Vault{})
	if err != nil {
		t.Fatal(err)
	}
	w.Put(revisionCopy) // a revision's copy, which is not restored
	file := new(bytes.Buffer)
	if _, err := w.Server.WriteSnapshot(t.Context(), file, ""); err != nil {
		t.Fatal(err)
	}
	restore := func() *skeinv1.RestoreSnapshotResponse {
		t.Helper()
		stream, err := w.Root.RestoreSnapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&skeinv1.RestoreSnapshotRequest{Chunk: file.Bytes()}); err != nil {
			t.Fatal(err)
		}
		out, err := stream.CloseAndReceive()
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "secret", Name: "db"}}}); err != nil {
		t.Fatal(err)
	}
	restore()
	row, ok := w.Consensus.Store().Get(row.Key)
	if !ok {
		t.Fatal("the Secret was not restored")
	}
	if s, err := object.OpenSecret(row, apitest.Vault{}); err != nil || string(s.Data["password"]) != apitest.SecretValue {
		t.Errorf("restored Secret = %v, %v; want the original password", s, err)
	}
	w.UseOtherSealingKey()
	action := ""
	for _, a := range restore().GetApplied() {
		if a.GetObject().GetKind() == "secret" {
			action += a.GetAction()
		}
	}
	if action != "skipped: encrypted by another cluster" {
		t.Errorf("on another cluster: got action %q, want the Secret to be skipped", action)
	}
}
