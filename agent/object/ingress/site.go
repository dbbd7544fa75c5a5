package ingress

import "github.com/skein-dev/skein/agent/object/kind"

// SiteKind describes Sites.
func SiteKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Site", APIVersion: kind.Group, Internal: true, FreeName: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: kind.WithoutParts,
	}, kind.Parts[Site]{})
}
