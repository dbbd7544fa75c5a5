package backup

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/user"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// knownDestinationFile returns the file that records that this user has sent backups to a destination.
func knownDestinationFile(name string) (string, error) {
	config, err := client.ConfigPath()
	if err != nil { // systemd sets no HOME for root
		current, userErr := user.Current()
		if userErr != nil {
			return "", err
		}
		config = filepath.Join(current.HomeDir, ".config", "skein", "config.json")
	}

	sum := sha256.Sum256([]byte(name))
	return filepath.Join(filepath.Dir(config), "backup-destinations", fmt.Sprintf("%x", sum[:8])), nil
}

func isKnownDestination(name string) bool {
	file, err := knownDestinationFile(name)
	if err == nil {
		_, err = os.Stat(file)
	}
	return err == nil
}

func rememberDestination(s *cmdutil.Session, name string) {
	if isKnownDestination(name) {
		return
	}

	file, err := knownDestinationFile(name)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(file), 0o700)
	}
	if err == nil {
		err = os.WriteFile(file, []byte(name+"\n"), 0o600)
	}
	if err != nil {
		s.Warn([]string{fmt.Sprintf("cannot remember the destination, so a later backup will not notice if its disk is missing: %v", err)})
	}
}
