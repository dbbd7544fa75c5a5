package snapshot

import (
	"fmt"
	"os"
	"strings"
)

// Passphrase reads what opens the Secrets of snapshots on another cluster, "" if there is
// no file for it. Read it for each snapshot: the file may be on a disk that comes late.
func Passphrase(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read the passphrase of snapshots: %w", err)
	}
	passphrase := strings.TrimRight(string(text), "\r\n")
	if passphrase == "" {
		return "", fmt.Errorf("the passphrase of snapshots in %s is empty", file)
	}
	return passphrase, nil
}
