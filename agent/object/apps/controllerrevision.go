package apps

import (
	"reflect"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gvk "k8s.io/apimachinery/pkg/runtime/schema"
	utiljson "k8s.io/apimachinery/pkg/util/json"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ControllerRevisionKind describes the ControllerRevisions in which operators keep the history of
// their own objects. The cluster only stores them; its own workloads use Revisions.
func ControllerRevisionKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ControllerRevision", APIVersion: "apps/v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  []schema.Rule{schema.Accept("data", "revision")},
	}, kind.Parts[appsv1.ControllerRevision]{
		Columns: controllerRevisionColumns, Validate: validateControllerRevision, Immutable: immutableControllerRevision,
	})
}

// revisionData returns the decoded data of a ControllerRevision, or nil if it is not a JSON object.
func revisionData(r *appsv1.ControllerRevision) (data map[string]any) {
	if utiljson.Unmarshal(r.Data.Raw, &data) != nil {
		return nil
	}
	return data
}

func validateControllerRevision(p *schema.Problems, r *appsv1.ControllerRevision) {
	if len(r.Data.Raw) == 0 {
		p.Add("data", "is required")
	} else if revisionData(r) == nil {
		p.Add("data", "must be a JSON object")
	}
	if r.Revision < 0 {
		p.Add("revision", "%d: cannot be negative", r.Revision)
	}
}

func immutableControllerRevision(next, old *appsv1.ControllerRevision, p *schema.Problems) {
	if !reflect.DeepEqual(revisionData(next), revisionData(old)) { // a patch may reorder the keys
		p.Hint("data", "create another ControllerRevision", "cannot be changed")
	}
}

var controllerRevisionColumns = []kind.ColumnOf[appsv1.ControllerRevision]{
	kind.NameColumn[appsv1.ControllerRevision](),
	{Name: "Controller", Cell: func(r *appsv1.ControllerRevision, _ *kind.TableOptions) string {
		owner := metav1.GetControllerOfNoCopy(r)
		if owner == nil {
			return kind.None
		}
		return kind.OneLine(strings.ToLower(gvk.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind().String()) + "/" + owner.Name)
	}},
	{Name: "Revision", Type: kind.Integer, Cell: func(r *appsv1.ControllerRevision, _ *kind.TableOptions) string {
		return strconv.FormatInt(r.Revision, 10)
	}},
	kind.AgeColumn[appsv1.ControllerRevision](),
}
