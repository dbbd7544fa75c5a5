package release

import skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

// Coverage is the stored form of skeinv1.UpdateCoverage.
type Coverage struct {
	Release int64 `json:"release,omitempty"` // the newest one when the project was examined

	Refusal         string   `json:"refusal,omitempty"`
	Trial           bool     `json:"trial,omitempty"`
	Unisolated      bool     `json:"unisolated,omitempty"`
	SavedClaims     []string `json:"savedClaims,omitempty"`
	DirectoryClaims []string `json:"directoryClaims,omitempty"`
	HostPaths       []string `json:"hostPaths,omitempty"`
	NewClaims       []string `json:"newClaims,omitempty"`
	Sites           []string `json:"sites,omitempty"`
	CheckPath       string   `json:"checkPath,omitempty"`
	HealthChecks    []string `json:"healthChecks,omitempty"`
	Scheduled       []string `json:"scheduled,omitempty"`
	Neighbors       []string `json:"neighbors,omitempty"`

	DirectorySnapshots bool              `json:"directorySnapshots,omitempty"`
	SavedDirectories   []string          `json:"savedDirectories,omitempty"`
	DirectoryProblems  map[string]string `json:"directoryProblems,omitempty"`
}

// Message returns the coverage for the API. It returns nil if c is nil.
func (c *Coverage) Message() *skeinv1.UpdateCoverage {
	if c == nil {
		return nil
	}
	return &skeinv1.UpdateCoverage{
		Refusal: c.Refusal, Trial: c.Trial, Unisolated: c.Unisolated,
		SavedClaims: c.SavedClaims, DirectoryClaims: c.DirectoryClaims, HostPaths: c.HostPaths, NewClaims: c.NewClaims,
		Sites: c.Sites, CheckPath: c.CheckPath, HealthChecks: c.HealthChecks, Scheduled: c.Scheduled, Neighbors: c.Neighbors,
		DirectorySnapshots: c.DirectorySnapshots, SavedDirectories: c.SavedDirectories, DirectoryProblems: c.DirectoryProblems,
	}
}
