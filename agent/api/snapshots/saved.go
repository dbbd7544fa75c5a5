package snapshots

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// Restorable prepares saved objects for Store.Restore in the same way as RestoreSnapshot. Secrets
// must already be decrypted. Objects that controllers create are omitted. Revisions are used only
// to determine the template that their Deployment starts with. The result is in restore order.
func Restorable(objects []object.Object) ([]*manifest.Saved, error) {
	content := &snapshotContent{named: map[state.Key]bool{}, revisions: map[state.Key][]*state.Row{}}
	for _, obj := range objects {
		encoded, err := object.EncodePlaintext(obj)
		if err != nil {
			return nil, err
		}
		if err := content.add(encoded); err != nil {
			return nil, err
		}
	}
	for _, secret := range content.secrets {
		if err := content.addDecrypted(secret); err != nil {
			return nil, err
		}
	}
	return order(content.objects), content.chooseInitialRevisions()
}
