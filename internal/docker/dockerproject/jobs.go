package dockerproject

// MaxJobs limits Status.Jobs.
const MaxJobs = 20

// A Job is the position of a line in one of the host's jobs. Its text may have secrets.
type Job struct {
	File string `json:"file"`
	Line int    `json:"line"`
}
