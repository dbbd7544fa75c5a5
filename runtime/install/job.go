package install

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// The states of a job. Only the supervisor changes a job that is busy.
const (
	stateStaged           = "staged"
	stateInstallRequested = "install-requested"
	stateInstalling       = "installing" // a supervisor that starts in this state reverts
	stateRevertRequested  = "revert-requested"
	stateReverting        = "reverting"
	stateFinished         = "finished"
)

// requestLifetime is how long after a request the supervisor may begin. The operation may have
// stopped after that.
const requestLifetime = time.Minute

// An Instant is a time that processes can compare without the wall clock.
type Instant struct {
	Boot   string        `json:"boot"`
	Uptime time.Duration `json:"uptime"`
}

func (t Instant) within(d time.Duration, now Instant) bool {
	return now.Boot == t.Boot && now.Uptime-t.Uptime < d
}

// A job is the content of job.json.
type job struct {
	State     string  `json:"state"`
	Ticket    string  `json:"ticket,omitempty"`
	Requested Instant `json:"requested"`
	Failure   string  `json:"failure,omitempty"`

	Type    string   `json:"type"`
	From    string   `json:"from"` // a version
	To      Build    `json:"to"`
	Files   []string `json:"files,omitempty"` // of an archive, relative to the prefix
	Program string   `json:"program"`
	DataDir string   `json:"dataDir"`
	ShimDir string   `json:"shimDir"`
	Socket  string   `json:"socket"`
}

// busy reports whether the supervisor may still restart the agent.
func (j *job) busy(now Instant) bool {
	switch j.State {
	case stateStaged, stateFinished:
		return false
	case stateInstallRequested, stateRevertRequested:
		return j.Requested.within(2*requestLifetime, now) // the supervisor needs time to record its start
	}
	return true
}

// A jobDir holds the files of one upgrade.
type jobDir string

func (d jobDir) join(name string) string { return filepath.Join(string(d), name) }

func (d jobDir) program() string { return d.join("skeind") }

// file has a duplicate, because an unreadable job counts as busy, and so blocks all later upgrades.
func (d jobDir) file() dupfile.File { return dupfile.At(d.join("job.json"), json.Valid) }

func (d jobDir) read() (*job, error) {
	text, err := d.file().Read()
	if err != nil {
		return nil, err
	}
	j := new(job)
	if err := json.Unmarshal(text, j); err != nil {
		return nil, fmt.Errorf("decode %s: %w", d.join("job.json"), err)
	}
	return j, nil
}

func (d jobDir) write(j *job) error {
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return d.file().Write(text)
}
