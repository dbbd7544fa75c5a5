package spec

import (
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"
)

// CronJob is the object that "run --every" creates.
type CronJob struct {
	APIVersion string      `json:"apiVersion"`
	Kind       string      `json:"kind"`
	Metadata   Meta        `json:"metadata"`
	Spec       CronJobSpec `json:"spec"`
}

type CronJobSpec struct {
	Schedule          string `json:"schedule"`
	TimeZone          string `json:"timeZone,omitempty"`
	ConcurrencyPolicy string `json:"concurrencyPolicy"`
	JobTemplate       struct {
		Spec JobSpec `json:"spec"`
	} `json:"jobTemplate"`
}

// Job is the object that "run --once" creates.
type Job struct {
	APIVersion string  `json:"apiVersion"`
	Kind       string  `json:"kind"`
	Metadata   Meta    `json:"metadata"`
	Spec       JobSpec `json:"spec"`
}

type JobSpec struct {
	BackoffLimit *int `json:"backoffLimit,omitempty"`
	Template     struct {
		Metadata Meta          `json:"metadata"`
		Spec     OneOffPodSpec `json:"spec"`
	} `json:"template"`
}

// NewJob returns the manifest of a Job named after its only container. If retries is nil, the Job
// uses the default backoff limit.
func NewJob(c *cli.Context, main Container, mounted []PodVolume, labels map[string]string, retries *int) ([]byte, error) {
	job := Job{APIVersion: "batch/v1", Kind: "Job", Metadata: Meta{Name: main.Name, Namespace: c.String("namespace"), Labels: labels}}
	job.Spec.BackoffLimit = retries
	job.Spec.Template.Metadata.Labels = labels
	job.Spec.Template.Spec = OneOffPodSpec{RestartPolicy: "Never", Containers: []InteractiveContainer{{Container: main}}, Volumes: mounted}
	document, err := json.Marshal(job)
	if err != nil {
		return nil, fmt.Errorf("encode Job: %w", err)
	}
	return document, nil
}
