package projectnetwork

import (
	"maps"
	"slices"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// A DockerNetwork describes a network of a Docker engine from which projects have moved.
type DockerNetwork struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              composenet.Docker `json:"spec"`
}

// DockerKind describes DockerNetworks.
func DockerKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: composenet.DockerKind, APIVersion: kind.Group, Manifest: true, Since: Format,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Status RestoreStatus PodTemplate Scale Index Health Explain",
		Fields: []schema.Rule{
			schema.Accept("spec.name", "spec.node", "spec.subnet", "spec.gateway", "spec.reserved", "spec.internal", "spec.hostIP"),
			schema.Accept("spec.ipRange", "spec.ipv6Subnet", "spec.options", "spec.labels"),
		},
	}, kind.Parts[DockerNetwork]{
		Columns: dockerColumns, Validate: validateDocker,
		Spec: func(d *DockerNetwork) any { return &d.Spec },
	})
}

var dockerColumns = []kind.ColumnOf[DockerNetwork]{
	kind.NameColumn[DockerNetwork](),
	{Name: "NETWORK", Cell: func(d *DockerNetwork, _ *kind.TableOptions) string { return d.Spec.Name }},
	{Name: "NODE", Cell: func(d *DockerNetwork, _ *kind.TableOptions) string { return d.Spec.Node }},
	{Name: "SUBNET", Cell: func(d *DockerNetwork, _ *kind.TableOptions) string {
		return kind.OrNone(string(d.Spec.Subnet.AppendTo(nil)))
	}},
	{Name: "INTERNAL", Cell: func(d *DockerNetwork, _ *kind.TableOptions) string { return strconv.FormatBool(d.Spec.Internal) }},
	kind.AgeColumn[DockerNetwork](),
}

func validateDocker(p *schema.Problems, obj *DockerNetwork) {
	spec := &obj.Spec
	validateNetworkName(p, "spec.name", spec.Name)
	p.Each("spec.node", spec.Node, validation.IsDNS1123Subdomain(spec.Node))
	if want := spec.ObjectName(); obj.Name != want {
		p.Add("metadata.name", "must be %q, because a network has one record", want)
	}

	validateSubnet(p, "spec", spec.Subnet, spec.Gateway)
	if len(spec.Reserved) > maxEntries {
		p.Add("spec.reserved", "must have at most %d entries", maxEntries)
	}
}

// DeepCopyObject implements runtime.Object.
func (d *DockerNetwork) DeepCopyObject() runtime.Object {
	out := *d
	d.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Reserved = slices.Clone(d.Spec.Reserved)
	out.Spec.Options = maps.Clone(d.Spec.Options)
	out.Spec.Labels = maps.Clone(d.Spec.Labels)
	return &out
}
