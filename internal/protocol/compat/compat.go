// Package compat decides which other skein programs this build works with: nodes, CLIs and helper
// processes of the previous release or later. A program is identified by the newest stored format
// that it supports. Older data is not its concern; see agent/cluster/migrate.
package compat

import "fmt"

const (
	// Format is the newest stored format that this build reads and writes.
	Format = 17

	// PreviousFormat and PreviousRelease describe the oldest program that this build works with.
	PreviousFormat  = 16
	PreviousRelease = "0.7.0"
)

// A Program is a kind of skein program.
type Program int

const (
	Node   Program = iota // an agent, or a whole cluster of agents
	CLI                   // the skein command
	Helper                // a process that outlives the agent, such as the mirror process
)

// Check returns a *TooOldError if a program supports only formats before PreviousFormat. The name is the
// subject of the message, such as "node n2".
func Check(program Program, name string, format uint32) error {
	if format >= PreviousFormat {
		return nil
	}
	return &TooOldError{Program: program, Name: name}
}

// A TooOldError refuses a program that is older than PreviousRelease.
type TooOldError struct {
	Program Program
	Name    string
}

func (e *TooOldError) Error() string {
	return fmt.Sprintf("%s is from a release before %s", e.Name, PreviousRelease)
}

// Hint returns the step that resolves the refusal.
func (e *TooOldError) Hint() string {
	switch e.Program {
	case CLI:
		return "install the CLI of the cluster's release"
	case Helper:
		return `with ` + PreviousRelease + ` installed, run "skein cluster upgrade --replace-mirror-processes", or reboot the node`
	default:
		return "upgrade through " + PreviousRelease + ", or stop all nodes and start them with this build"
	}
}
