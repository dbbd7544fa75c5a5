package main

import (
	"net/http"

	"github.com/skein-dev/skein/internal/protocol/websession"
)

// measurePages times the first response of each page of the dashboard.
func (d *dailyBench) measurePages(scene string) error {
	client, err := d.lab.kubeClient()
	if err != nil {
		return err
	}

	project := projectName(0)
	if _, err := d.lab.skein("volume", "snapshot", "data", "--name", "page", "-n", project); err != nil {
		return err
	}

	pages := []struct{ name, path string }{
		{"overview", ""},
		{"project", "project?ns=" + project},
		{"application", "app?kind=Deployment&name=app&ns=" + project},
		{"logs", "app?kind=Deployment&name=app&tab=logs&ns=" + project},
		{"snapshot", "snapshot?data=data&name=page&ns=" + project},
		{"node", "node?name=" + serverNode},
		{"failover", "failover"},
		{"resources", "resources"},
		{"events", "events"},
		{"apply", "apply"},
	}
	for _, page := range pages {
		f := figure{name: scene + ": dashboard, " + page.name, unit: "ms"}
		for range d.samples() {
			took, err := timed(func() error { return client.do(d.ctx, http.MethodGet, websession.PathDashboard+page.path, "") })
			if err != nil {
				return err
			}
			f.values = append(f.values, millis(took))
		}
		d.b.report(f)
	}

	_, err = d.lab.skein("volume", "snapshot", "data", "--delete", "page", "-n", project)
	return err
}
