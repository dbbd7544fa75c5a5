package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// migratingAnnotation on the Keyring is the format that the objects had when a migration began. It is
// needed because the cluster's format is raised first, to keep older builds away from converted objects.
const migratingAnnotation = "skein.dev/migrating-from"

// MigrateFiles converts the files that an earlier release has left on this node.
func MigrateFiles(dirs migrate.Dirs) error {
	format, err := dataFormat(dirs.Data)
	if err != nil {
		return err
	}
	return migrate.Files(dirs, format)
}

// Migrate converts the objects that an earlier release has stored. It is a consensus.Preparation. A
// cluster from before the previous release gets that release's format, so it cannot be rolled back.
func (f *Format) Migrate(ctx context.Context, commit func(*logv1.Txn) error) error {
	store := f.Raft.Store()
	format, ring, err := clusterFormat(store)
	if err != nil || ring == nil {
		return err
	}
	if format < compat.PreviousFormat {
		if err := f.awaitPeers(ctx, store); err != nil {
			return err
		}
	}

	converted, err := migrateStore(store, commit)
	if converted > 0 && err == nil {
		f.Logger.Info("migrated stored objects", "from", format, "rows", converted)
	}
	return err
}

// migrateStore converts a store that has no other writer, and returns the number of rows that it has
// written. It commits nothing unless it can convert every row.
func migrateStore(store *state.Store, commit func(*logv1.Txn) error) (converted int, _ error) {
	format, ring, err := clusterFormat(store)
	if err != nil || ring == nil {
		return 0, err
	}
	from := format
	if text, resumes := ring.Annotations[migratingAnnotation]; resumes {
		if from, err = parseFormat("the cluster", text); err != nil {
			return 0, err
		}
	}

	txns, err := migrate.Plan(store, from)
	if damaged, ok := errors.AsType[*migrate.Error](err); ok {
		return 0, &UsageError{
			Text: damaged.Error(),
			Hint: "nothing was converted; switch back to the earlier build, and repair or delete that object",
		}
	}
	if err != nil {
		return 0, err
	}

	if format < compat.PreviousFormat {
		err := editKeyring(store, commit, func(meta *metav1.ObjectMeta) {
			metav1.SetMetaDataAnnotation(meta, FormatAnnotation, strconv.Itoa(compat.PreviousFormat))
			metav1.SetMetaDataAnnotation(meta, migratingAnnotation, fmt.Sprint(from))
		})
		if err != nil {
			return 0, err
		}
	}
	for _, txn := range txns {
		if err := commit(txn); err != nil {
			return 0, fmt.Errorf("migrate stored objects: %w", err)
		}
		converted += len(txn.GetOps())
	}
	if from >= compat.PreviousFormat {
		return converted, nil
	}
	return converted, editKeyring(store, commit, func(meta *metav1.ObjectMeta) { delete(meta.Annotations, migratingAnnotation) })
}

func editKeyring(store *state.Store, commit func(*logv1.Txn) error, edit func(*metav1.ObjectMeta)) error {
	_, ring, err := clusterFormat(store)
	if err != nil {
		return err
	}
	edit(&ring.ObjectMeta)

	op, err := object.Put(ring, object.Version(ring))
	if err != nil {
		return err
	}
	if err := commit(&logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		return fmt.Errorf("record the progress of the migration: %w", err)
	}
	return nil
}
