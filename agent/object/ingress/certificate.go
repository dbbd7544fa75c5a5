package ingress

import "github.com/skein-dev/skein/agent/object/kind"

// TLSCertificateKind describes TLSCertificates.
func TLSCertificateKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "TLSCertificate", APIVersion: kind.Group, Short: "cert", Since: Format, FreeName: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Fields Selectable Default Validate Immutable Spec Status PodTemplate Scale Index Health Explain RestoreStatus",
	}, kind.Parts[TLSCertificate]{Columns: certificateColumns})
}

var certificateColumns = []kind.ColumnOf[TLSCertificate]{
	{Name: "NAME", Cell: func(c *TLSCertificate, _ *kind.TableOptions) string { return c.Name }},
	{Name: "ISSUER", Cell: func(c *TLSCertificate, _ *kind.TableOptions) string { return string(c.Spec.Issuer) }},
	{Name: kind.ColumnAge, Cell: func(c *TLSCertificate, _ *kind.TableOptions) string { return kind.Stamp(c.CreationTimestamp.Time) }},
}
