package neglect

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// unencryptedBackups finds the claims whose volume backups have no key.
func (f *Finder) unencryptedBackups(ctx context.Context) (notes []Note, _ error) {
	claims := map[string][]string{} // by namespace
	for _, row := range f.store().List(object.KindPersistentVolumeClaim, "", "") {
		key := row.Key
		if f.lacksBackupKey(key) && f.server.Allowed(ctx, authz.OnKey("get", key)) {
			claims[key.Namespace] = append(claims[key.Namespace], key.Name)
		}
	}

	readable := &kind{"have volume backups whose key is stored unencrypted beside them", "add AGE_PASSPHRASE or AGE_RECIPIENTS to the Secret of the bucket"}
	for _, namespace := range slices.Sorted(maps.Keys(claims)) {
		text := fmt.Sprintf("%s has volume backups whose key is stored unencrypted beside them (%s)", namespace, abbreviate(claims[namespace]))
		notes = append(notes, Note{Topic: Encryption, Namespace: namespace, Text: text, Remedy: readable.remedy, kind: readable})
	}
	return notes, nil
}

// lacksBackupKey ignores invalid settings, because the backups report them.
func (f *Finder) lacksBackupKey(claim state.Key) bool {
	member, _ := object.BackupMemberOf(f.store(), claim.Namespace, claim.Name)
	if member == nil || member.Status.ID == "" {
		return false
	}

	plan, err := object.BackupPlanOf(f.store(), claim.Namespace, claim.Name)
	if err != nil || plan == nil || plan.Paused {
		return false
	}
	target, err := object.BackupTarget(f.store(), f.server.Cfg.Sealer, plan, claim.Namespace, claim.Name)
	return err == nil && target.GetPassphrase() == "" && len(target.GetRecipients()) == 0
}
