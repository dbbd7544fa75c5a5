// Package refuse builds the errors and hints for requests that the volume controller cannot carry
// out.
package refuse

import (
	"fmt"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// FailoverHint returns the hint for a refusal that the loss of v's owner causes.
func FailoverHint(v *model.Volume) string {
	return fmt.Sprintf("if the node is permanently down, fail over to the replica with "+
		`"skein volume failover %s -n %s --node-is-off", which loses any writes that the replica lacks`,
		v.ClaimRef().Name, v.ClaimRef().Namespace)
}

// ForceHint returns the hint for a volume that only a forced failover can continue.
func ForceHint(v *model.Volume) string {
	return `run "` + storage.ForceFailoverCommand(v.PV) + `" to continue with older data`
}

// Errorf returns the error for a request that cannot be carried out. hint may be empty.
func Errorf(hint, format string, args ...any) error {
	return &store.Error{
		Reason:  store.Refused,
		Hint:    hint,
		Message: fmt.Sprintf(format, args...) + "; nothing was changed",
	}
}

// A TransientError is a refusal whose cause may pass within seconds.
type TransientError struct{ Cause error }

func (e TransientError) Error() string { return e.Cause.Error() }

// Transient marks a refusal as one whose cause may pass within seconds.
func Transient(cause error) error { return TransientError{Cause: cause} }

// DeleteSnapshotHint returns the hint for a refusal that a snapshot of v causes.
func DeleteSnapshotHint(v *model.Volume) string {
	claim := v.ClaimRef()
	return fmt.Sprintf(`delete a snapshot with "skein volume snapshot %s -n %s --delete NAME"`, claim.Name, claim.Namespace)
}

// UnknownSnapshot returns the error for a name that no snapshot of v has.
func UnknownSnapshot(v *model.Volume, name string) error {
	claim := v.ClaimRef()
	hint := fmt.Sprintf(`list them with "skein volume snapshot %s -n %s --list"`, claim.Name, claim.Namespace)
	return Errorf(hint, "%s has no snapshot named %q", v.ClaimName(), name)
}
