package releases

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// maxImages limits the images that one release lists.
const maxImages = 200

var (
	workloadKinds = []string{object.KindDeployment, object.KindDaemonSet, object.KindJob, object.KindCronJob}
	// projectKinds are the kinds of a Compose project, in the order in which an undo writes them. It
	// never writes or deletes a claim as a whole.
	projectKinds = slices.Concat([]string{
		object.KindPersistentVolumeClaim, object.KindSecret, object.KindConfigMap, object.KindNetworkPolicy, object.KindService, object.KindIngress,
	}, workloadKinds)
)

// objects holds objects of one namespace. Secrets are not encrypted.
type objects []object.Object

// projectObjects returns the objects of some kinds that applying a Compose file has created.
func (c *Controller) projectObjects(namespace string, kinds []string) (objects, error) {
	inProject := func(labels map[string]string) bool { return labels[release.LabelProject] == namespace }

	var list objects
	for _, kind := range kinds {
		for _, row := range c.term.Store.List(kind, namespace, object.LabelIndex(release.LabelProject, namespace)) {
			if row.Key.Kind == object.KindSecret && c.term.Sealer == nil {
				return nil, store.ErrNoSealer
			}
			opened, err := object.OpenRow(row, c.term.Sealer)
			if err != nil {
				return nil, err
			}
			obj, err := object.DecodeAny(opened)
			if err != nil {
				return nil, err
			}
			if manifest.Prunable(obj, inProject) {
				list = append(list, obj)
			}
		}
	}
	return list, nil
}

func (list objects) workloads() objects {
	return slices.DeleteFunc(slices.Clone(list), func(obj object.Object) bool { return object.KindOf(obj).PodTemplate == nil })
}

// find returns the object with a key, or nil.
func (list objects) find(key state.Key) object.Object {
	if i := slices.IndexFunc(list, func(obj object.Object) bool { return object.KeyOf(obj) == key }); i >= 0 {
		return list[i]
	}
	return nil
}

func serviceOf(workload object.Object) string { return workload.GetLabels()[release.LabelService] }

// fingerprint identifies what the long-running services run. Restarts, scaling and the runs of
// one-shot services do not change it.
func (list objects) fingerprint() string {
	var lines []string
	for _, workload := range list.workloads() {
		if _, isJob := workload.(*batchv1.Job); !isJob {
			template, _ := object.PodTemplateOf(workload)
			lines = append(lines, object.KeyOf(workload).String()+" "+object.ProgramHash(template))
		}
	}
	slices.Sort(lines)
	sum := sha256.Sum256(fmt.Append(nil, lines))
	return hex.EncodeToString(sum[:8])
}

func (list objects) images() []release.Image {
	var images []release.Image
	for _, workload := range list.workloads() {
		template, _ := object.PodTemplateOf(workload)
		digests := object.DigestsByReference(template.Meta.Annotations)
		for _, container := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
			image := release.Image{Service: serviceOf(workload), Reference: container.Image, Digest: digests[container.Image]}
			if !slices.Contains(images, image) {
				images = append(images, image)
			}
		}
	}
	slices.SortStableFunc(images, func(a, b release.Image) int { return cmp.Compare(a.Service, b.Service) })
	return images[:min(len(images), maxImages)]
}

// outcome returns the result that the status of the workloads shows.
func (list objects) outcome() release.Outcome {
	seen := map[release.Outcome]bool{}
	for _, obj := range list {
		seen[outcomeOf(obj)] = true
	}
	for _, worst := range []release.Outcome{release.RolledBack, release.Failed, release.RollingOut} {
		if seen[worst] {
			return worst
		}
	}
	return release.Succeeded
}

func outcomeOf(obj object.Object) release.Outcome {
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		switch apps.Progress(obj).Reason {
		case apps.ReasonRollingBack, apps.ReasonRolledBack:
			return release.RolledBack
		case apps.ReasonRevFailed, apps.ReasonProgressDeadline:
			return release.Failed
		case apps.ReasonComplete, apps.ReasonCanary, apps.ReasonPaused:
		default:
			return release.RollingOut
		}
	case *batchv1.Job:
		switch batch.FinishedCondition(obj).Type {
		case batchv1.JobFailed:
			return release.Failed
		case "":
			return release.RollingOut
		default:
		}
	}
	return release.Succeeded
}

// capture records the project's objects as those of a release. A release whose objects are too
// large, or that has no workloads, keeps the Content that it has.
func (c *Controller) capture(h *history, r *release.Release, live objects) error {
	if len(live.workloads()) == 0 {
		return nil
	}
	r.Fingerprint = live.fingerprint()
	r.Images = live.images()

	size, err := c.putContent(h, r.Number, live)
	r.ContentSize = cmp.Or(size, r.ContentSize)
	return err
}

func contentPurpose(namespace, name string) string {
	return "release\x00" + namespace + "\x00" + name
}

// putContent adds the write of a Content to h, and returns its size. It returns 0 and adds nothing
// if the objects are too large.
func (c *Controller) putContent(h *history, number int64, list objects) (size int, err error) {
	if c.term.Sealer == nil {
		return 0, store.ErrNoSealer
	}
	compressed, err := list.encode()
	if err != nil || len(compressed) > release.MaxContent {
		return 0, err
	}

	name := h.ContentName(number)
	sealed, err := c.term.Sealer.Seal(compressed, contentPurpose(h.Namespace, name))
	if err != nil {
		return 0, fmt.Errorf("encrypt %s: %w", h.Label(number), err)
	}
	op, err := object.Put(&release.Content{
		ObjectMeta: metav1.ObjectMeta{Namespace: h.Namespace, Name: name, UID: types.UID(c.term.UID())},
		History:    h.Name, Sealed: sealed,
	}, object.AnyVersion) // the version of the History guards it
	if err != nil {
		return 0, err
	}
	h.ops = append(h.ops, op)
	return len(compressed), nil
}

func (list objects) encode() ([]byte, error) {
	var bodies []json.RawMessage
	for _, obj := range list {
		obj = object.KindOf(obj).Shallow(obj)
		obj.SetManagedFields(nil) // an undo makes "skein apply" the manager
		encoded, err := object.EncodePlaintext(obj)
		if err != nil {
			return nil, err
		}
		bodies = append(bodies, encoded.GetBody())
	}

	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	if err := json.NewEncoder(w).Encode(bodies); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

// readContent returns the objects of a release.
func (c *Controller) readContent(h *history, number int64) (objects, error) {
	name := h.ContentName(number)
	row, ok := c.term.Store.Get(state.Key{Kind: release.KindContent, Namespace: h.Namespace, Name: name})
	if !ok {
		return nil, refuse("apply the Compose file of that release instead", "the objects of %s were not kept", h.Label(number))
	}
	content, err := object.Decode[release.Content](row)
	if err != nil {
		return nil, err
	}
	if c.term.Sealer == nil {
		return nil, store.ErrNoSealer
	}

	compressed, err := c.term.Sealer.Unseal(content.Sealed, contentPurpose(h.Namespace, name))
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", h.Label(number), err)
	}
	list, err := decodeObjects(compressed)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", h.Label(number), err)
	}
	return list, nil
}

func decodeObjects(compressed []byte) (objects, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	var bodies []json.RawMessage
	if err := json.NewDecoder(r).Decode(&bodies); err != nil {
		return nil, err
	}

	var list objects
	for _, body := range bodies {
		var meta metav1.TypeMeta
		if err := json.Unmarshal(body, &meta); err != nil {
			return nil, err
		}
		obj, err := object.DecodeAny(&state.Row{Key: state.Key{Kind: meta.Kind}, Body: body})
		if err != nil {
			return nil, err
		}
		list = append(list, obj)
	}
	return list, nil
}
