package store

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	automaticClass = strings.Replace(defaultClass, "annotations: {", "annotations: {skein.dev/automatic: 'true', ", 1)
	dataClaimKey   = state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data"}
)

// withAnnotation adds an annotation to the claim or claim template named data.
func withAnnotation(text, annotation string) string {
	return strings.Replace(text, "{name: data}", "{name: data, annotations: {"+annotation+"}}", 1)
}

func storedAs[T any](t *testing.T, s *Store, key state.Key) (obj *T, version uint64) {
	t.Helper()
	row, exists := s.state().Get(key)
	if !exists {
		t.Fatalf("%s does not exist", key)
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		t.Fatal(err)
	}
	return obj, row.Version
}

func wantOutcome(t *testing.T, name, got, want string) {
	t.Helper()
	const rejected = "error: "
	text, wantError := strings.CutPrefix(want, rejected)
	if !strings.Contains(got, text) || (got == "") != (want == "") || strings.HasPrefix(got, rejected) != wantError {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestAutomaticAdmission(t *testing.T) {
	t.Parallel()
	sized := func(text, size string) string { return strings.Replace(text, "1Gi", size, 1) }
	classless := strings.Replace(mirroredSet, "storageClassName: mirrored, ", "", 1)

	for name, tt := range map[string]struct{ text, want string }{
		"claim":          {dataClaim, ""},
		"tiny claim":     {sized(dataClaim, "1Mi"), ""},
		"tiny template":  {sized(classless, "1Mi"), ""},
		"huge claim":     {sized(dataClaim, "100Ti"), "gets a directory instead of a mirrored volume"},
		"declined":       {withAnnotation(dataClaim, "skein.dev/mirrored: 'false'"), ""},
		"no copies":      {withAnnotation(dataClaim, "skein.dev/copies: '0'"), ""},
		"sync interval":  {withAnnotation(dataClaim, "skein.dev/sync-interval: 30s"), "applies only to a directory"},
		"in a template":  {withAnnotation(classless, "skein.dev/on-node-loss: wait"), "applies only to a directory"},
		"ReadWriteMany":  {strings.Replace(dataClaim, "Once", "Many", 1), "all its Pods run on one node"},
		"unknown class":  {strings.Replace(mirroredClaim, "mirrored", "gp2", 1), "is not mirrored, because the default"},
		"cannot decline": {withAnnotation(mirroredClaim, "skein.dev/mirrored: 'false'"), "has no effect"},
		"thin":           {withAnnotation(mirroredClaim, "skein.dev/thin: 'true'"), ""},
		"reserved, tiny": {sized(mirroredClaim, "1Mi"), "error: too small"},
	} {
		s := storeWithDisks(t, "9Gi", "9Gi", "9Gi")
		wantOutcome(t, name, applyText(t, s, tt.text+automaticClass), tt.want)
	}

	wantOutcome(t, "one node", applyText(t, storeWithDisks(t, "9Gi"), dataClaim+automaticClass), "")
}

func TestKindAnnotationsAreValidated(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		withAnnotation(dataClaim, "skein.dev/mirrored: 'true'"):                                     "storageClassName: mirrored",
		withAnnotation(dataClaim, "skein.dev/thin: 'yes'"):                                          `must be "true" or "false"`,
		withAnnotation(mirroredSet, "skein.dev/thin: 'yes'"):                                        `must be "true" or "false"`,
		withAnnotation(dataClaim, "skein.dev/automatic: 'true'"):                                    "only valid on StorageClasses",
		strings.Replace(settings, "labels: {app: web}", "annotations: {skein.dev/thin: 'true'}", 1): "only valid on claims",
		strings.Replace(automaticClass, "automatic: 'true'", "automatic: 'on'", 1):                  `must be "true" or "false"`,
		strings.Replace(automaticClass, "skein.dev/mirrored", "skein.dev/local", 1):                 "only valid with the provisioner",
	} {
		list, err := manifest.Parse("t.yaml", []byte(text), DefaultNamespace)
		if err == nil {
			_, err = newStore().Apply(t.Context(), admin, list, ApplyOptions{})
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestAutomaticWarnsAboutNodes(t *testing.T) {
	t.Parallel()
	s := storeWithDisks(t, "9Gi", "9Gi", "9Gi")
	for _, name := range []string{"n2", "n3"} {
		node, version := storedAs[corev1.Node](t, s, state.Key{Kind: object.KindNode, Name: name})
		storage.NodeSupport{NoMirrors: true}.AddTo(&node.Status)
		put(t, s, node, version)
	}

	wantOutcome(t, "apply", applyText(t, s, dataClaim+automaticClass), "only one node supports mirrored volumes")
	claim, _ := storedAs[corev1.PersistentVolumeClaim](t, s, dataClaimKey)
	if mirrored, err := s.Volumes().WillMirror(claim); mirrored || err != nil {
		t.Errorf("WillMirror = %t, %v; want false", mirrored, err)
	}
}

// storeWithAutomaticVolume returns a store in which dataClaim has an automatic volume on n1.
func storeWithAutomaticVolume(t *testing.T) (*Store, *corev1.PersistentVolume) {
	t.Helper()
	s := storeWithDisks(t, "9Gi", "3Gi", "9Gi")
	wantOutcome(t, "setup", applyText(t, s, dataClaim+automaticClass), "")

	claim, version := storedAs[corev1.PersistentVolumeClaim](t, s, dataClaimKey)
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true, Thin: true, DeviceSize: 9 << 30})
	storage.BindClaim(claim, v)
	put(t, s, v, 0)
	put(t, s, claim, version)

	record := mirrorstate.New(0, 9<<30, mirrorstate.Member{Image: "a", Node: "n1"}, mirrorstate.Member{Image: "b", Node: "n2"})
	recorded := &storage.VolumeState{VolumeUID: v.UID, Mirror: &storage.MirrorState{Record: record}}
	recorded.Name = v.Name
	recorded.UID = "s"
	put(t, s, recorded, 0)
	return s, v
}

func TestAutomaticVolumeAcceptsWhatDirectoryAccepts(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ text, want string }{
		"unchanged":              {dataClaim, ""},
		"copies":                 {withAnnotation(dataClaim, "skein.dev/copies: '2'"), ""},
		"sync interval":          {withAnnotation(dataClaim, "skein.dev/sync-interval: 30s"), "sync-interval has no effect"},
		"failover":               {withAnnotation(dataClaim, "skein.dev/on-node-loss: copy-after=10m"), "on-node-loss has no effect"},
		"declined too late":      {withAnnotation(dataClaim, "skein.dev/mirrored: 'false'"), `"skein volume mirror data --off"`},
		"beyond a mirror's disk": {strings.Replace(dataClaim, "1Gi", "5Gi", 1), ""},
		"beyond its own disk":    {strings.Replace(dataClaim, "1Gi", "10Gi", 1), "error: on n1, whose disk size"},
	} {
		s, _ := storeWithAutomaticVolume(t)
		wantOutcome(t, name, applyText(t, s, tt.text), tt.want)
	}
}

func TestGrowthWithinDeviceDoesNotWait(t *testing.T) {
	t.Parallel()
	s, _ := storeWithAutomaticVolume(t)
	done, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(dataClaim, "1Gi", "2Gi", 1)), ApplyOptions{})
	if err != nil || done.Results[0].Settles {
		t.Errorf("got %+v, %v; want a result that needs no wait", done, err)
	}
}

// Not even an administrator, who may write PersistentVolumes, can change the kind of a volume.
func TestOwnershipCannotBeForged(t *testing.T) {
	t.Parallel()
	s, v := storeWithAutomaticVolume(t)
	for key, value := range map[string]string{
		storage.AnnotationVolumeThin:        "null",
		storage.AnnotationVolumeDeviceSize:  `"1"`,
		storage.AnnotationVolumeNotMirrored: `"x"`,
	} {
		req := &skeinv1.PatchRequest{MergePatch: []byte(`{"metadata":{"annotations":{"` + key + `":` + value + `}}}`)}
		_, _, err := s.Patch(t.Context(), admin, Options{}, object.KeyOf(v), "", req)
		if err == nil || !strings.Contains(err.Error(), "set by the cluster") {
			t.Errorf("%s: got %v, want a refusal", key, err)
		}
	}
}
