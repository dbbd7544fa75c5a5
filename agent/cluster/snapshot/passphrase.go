package snapshot

import (
	"fmt"
	"os"
	"strings"
)

// Passphrase reads the passphrase that lets another cluster decrypt a snapshot's Secrets. It
// returns "" if file is "". Call it for every snapshot, because the file may be on a disk that is
// mounted after the agent starts.
func Passphrase(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read snapshot passphrase: %w", err)
	}
	passphrase := strings.TrimRight(string(text), "\r\n")
	if passphrase == "" {
		return "", fmt.Errorf("snapshot passphrase file %s is empty", file)
	}
	return passphrase, nil
}
