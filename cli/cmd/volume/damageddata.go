package volume

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// damagedDataStatus is the STATUS of a backup with data that was already damaged on the volume.
	damagedDataStatus = "has damaged data"
	// damagedSuffix is added to the name of such a backup if a file with that name exists.
	damagedSuffix = ".damaged"
)

// errSetAside ends the replacement of a file after the new backup has received another name.
var errSetAside = errors.New("the backup has another name")

// setAsideIfDamaged renames a complete backup and returns errSetAside, if the backup has damaged data and
// would replace the file name. That file may have the last intact version.
func setAsideIfDamaged(file *os.File, name string, saved *skeinv1.SavedVolume) error {
	_, statErr := os.Stat(name)
	if exists := statErr == nil; !exists || len(saved.GetDamaged()) == 0 {
		return nil
	}

	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), name+damagedSuffix); err != nil {
		return err
	}
	return errSetAside
}

// savedDamageError returns an error if an archive has data that was already damaged on a volume.
func savedDamageError(saved *skeinv1.SavedVolume) error {
	var errs []error
	for _, d := range saved.GetDamaged() {
		namespace, claim, _ := strings.Cut(d.GetClaim(), "/")
		detail := damage.ReportOf(d.GetReport()).Detail()
		errs = append(errs, clierr.Failed(damage.Hint(namespace, claim), "the backup was created, but %s has %s", claim, detail))
	}
	return clierr.Join(errs)
}

// storedDamageError is like savedDamageError, for a backup in a bucket.
func storedDamageError(namespace, claim string, out *skeinv1.RunBackupResponse) error {
	backups := map[string]*skeinv1.StoredBackup{claim: out.GetBackup()}
	maps.Copy(backups, out.GetOthers())

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(backups)) {
		if backups[name].GetDamagedData() {
			errs = append(errs, clierr.Failed(damage.Hint(namespace, name), "the backup was created, but %s has damaged data", name))
		}
	}
	return clierr.Join(errs)
}
