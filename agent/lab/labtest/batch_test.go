//go:build lab

package labtest

import (
	"regexp"
	"testing"
)

const batchManifest = `
apiVersion: batch/v1
kind: Job
metadata: {name: shards}
spec:
  completions: 3
  parallelism: 2
  completionMode: Indexed
  template:
    metadata: {labels: {app: shards}}
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "skein/demo:v1", args: [print, "shard $(JOB_COMPLETION_INDEX) is done"]}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup}
spec:
  schedule: "0 3 29 2 *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: c, image: "skein/demo:v1", args: [print, "wrote 3 rows"]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      containers: [{name: c, image: "skein/demo:v1"}]
`

func TestJobCronJobAndDaemonSet(t *testing.T) {
	l := startLab(t, 3)
	l.apply(batchManifest)
	l.awaitSpread(recoveryTimeout, "app=agent", map[string]int{"n1": 1, "n2": 1, "n3": 1})

	l.skein("wait", "--for", "condition=complete", "job/shards", "--timeout", recoveryTimeout.String())
	output := ""
	for _, p := range l.pods("app=shards") {
		output += l.skein("logs", p.Name)
	}
	contains(l, "the output of the Job", output, "shard 0 is done", "shard 1 is done", "shard 2 is done")

	l.skein("create", "job", "backup-now", "--from", "cronjob/backup")
	row := regexp.MustCompile(`backup-now +Complete +\S+ +0 +wrote 3 rows`)
	l.await(recoveryTimeout, "the run to be listed with its output", func() string {
		if runs := l.skein("runs", "backup"); !row.MatchString(runs) {
			return "got\n" + runs
		}
		return ""
	})

	l.skein("taint", "nodes", "n3", "reserved=yes:NoExecute")
	l.awaitSpread(recoveryTimeout, "app=agent", map[string]int{"n1": 1, "n2": 1})
}
