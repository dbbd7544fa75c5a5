package spec

import (
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"
)

// CronJob is what "run --every" makes in the place of a Deployment.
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

// Job is what "run --once" makes in the place of a Deployment.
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

// NewJob is a Job with one container, whose name it has. retries may be nil, for as many as usual.
func NewJob(c *cli.Context, main Container, mounted []PodVolume, labels map[string]string, retries *int) ([]byte, error) {
	one := Job{APIVersion: "batch/v1", Kind: "Job", Metadata: Meta{Name: main.Name, Namespace: c.String("namespace"), Labels: labels}}
	one.Spec.BackoffLimit = retries
	one.Spec.Template.Metadata.Labels = labels
	one.Spec.Template.Spec = OneOffPodSpec{RestartPolicy: "Never", Containers: []InteractiveContainer{{Container: main}}, Volumes: mounted}
	document, err := json.Marshal(one)
	if err != nil {
		return nil, fmt.Errorf("encode the job: %w", err)
	}
	return document, nil
}
