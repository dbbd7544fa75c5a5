package judge

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestPageChange(t *testing.T) {
	page := func(path, title string, size int64) release.Page {
		return release.Page{Status: 200, Content: release.PageContent{Path: path, Type: "text/html", Title: title, Size: size}}
	}
	titled := func(title string) release.Page { return page("/", title, 9000) }
	refused := func(status int) release.Page { return release.Page{Status: status, Content: titled("Error").Content} }
	empty := release.Page{Status: 200, Content: release.PageContent{Path: "/"}}
	endless := page("/", "Shop", 4<<20)
	endless.Content.Partial = true

	for name, tt := range map[string]struct {
		first, second, next release.Page // second is first if it is zero
		want                string
	}{
		"version":             {first: titled("Gitea v1.21.11"), next: titled("Gitea 1.22.0-rc1+dev-g3fa9c")},
		"added count":         {first: titled("Inbox"), next: titled("(12) Inbox")},
		"punctuation":         {first: titled("Blog – Just another site"), next: titled("Blog | Just Another Site")},
		"shortened title":     {first: titled("Wiki 9 about man..."), next: titled("Wiki 10 about ma...")},
		"version in the path": {first: page("/v1.9/app", "", 900), next: page("/v1.10/app/", "", 900)},
		"session in the path": {first: page("/s/ab1", "", 900), second: page("/s/2cd", "", 900), next: page("/s/efg", "", 900)},
		"random article":      {first: titled("Cats"), second: titled("Dogs"), next: page("/", "Fish", 200_000)},
		"size at a boundary":  {first: page("/", "", 9999), next: page("/", "", 10_001)},
		"small pages":         {first: page("/", "", 2), next: page("/", "", 900)},
		"varying size":        {first: page("/", "", 900), second: page("/", "", 4000), next: page("/", "", 20_000)},
		"always empty":        {first: empty, next: empty},
		"always endless":      {first: endless, next: page("/", "Shop", 500)},
		"fix of an error":     {first: refused(500), next: titled("Shop")},
		"first front page":    {first: refused(404), next: titled("Shop")},

		"installer":                 {first: titled("Gitea"), next: titled("Installation - Gitea"), want: `was "Gitea", and is now "Installation - Gitea"`},
		"installer without a login": {first: refused(401), next: titled("Setup"), want: "Setup"},
		"redirect":                  {first: titled("App"), next: page("/setup", "App", 9000), want: `still "App"; it leads to "/setup" instead of "/"`},
		"other script":              {first: titled("第2版首页"), next: titled("第3版安装"), want: "安装"},
		"blank page":                {first: titled("Shop"), next: empty, want: "now it has none; it is empty"},
		"much smaller":              {first: titled("Shop"), next: page("/", "Shop", 300), want: "300 bytes instead of 9000"},
		"endless":                   {first: titled("Shop"), next: endless, want: "has not ended"},
		"markup":                    {first: titled("Shop"), next: titled(`<b>"x"</b>`), want: `"<b>\"x\"</b>"`},
	} {
		if tt.second.Status == 0 {
			tt.second = tt.first
		}

		got := pageChange(&release.Inspection{Pages: []release.Page{Stable(tt.first, tt.second)}}, tt.next)
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestPageErrorOnAPort(t *testing.T) {
	for _, tt := range []struct {
		address string
		port    int32 // 9090 has no known client
		status  int
		want    bool
	}{
		{"web:80/", 80, 404, true},
		{"web:80/", 80, 400, false},
		{"shop.test/ on web:80", 80, 400, true},
		{"web:9090/", 9090, 404, false},
		{"web:9090/", 9090, 500, true},
	} {
		page := release.Page{Address: tt.address, Service: "web", Port: tt.port, Status: 200}
		baseline := &release.Inspection{Pages: []release.Page{page}, Unused: map[string][]int32{"web": {9090}}}
		page.Status = tt.status
		if got := PageError(baseline, page); (got != "") != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestPortError(t *testing.T) {
	for _, tt := range []struct {
		unused, open []int32
		want         string
	}{
		{nil, []int32{80}, "port 9090"},
		{[]int32{9090}, []int32{80}, ""},
		{[]int32{9090}, []int32{9090}, "port 80"},
		{[]int32{80, 9090}, []int32{9090}, ""},
		{[]int32{80, 9090}, []int32{8080}, "port 80"},
	} {
		baseline := &release.Inspection{Ports: map[string][]int32{"web": {80, 9090}}, Unused: map[string][]int32{"web": tt.unused}}
		if got, _, _ := strings.Cut(PortError(baseline, "web", tt.open), " was open"); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestUDPPortError(t *testing.T) {
	baseline := &release.Inspection{UDPPorts: map[string][]int32{"dns": {53}}}
	for name, tt := range map[string]struct {
		open  release.OpenPorts
		fails bool
	}{
		"bound":      {release.OpenPorts{UDP: map[string][]int32{"dns": {53}}}, false},
		"other port": {release.OpenPorts{UDP: map[string][]int32{"dns": {5353}}}, true},
		"only TCP":   {release.OpenPorts{TCP: map[string][]int32{"dns": {53}}}, true},
		"older node": {release.OpenPorts{UDPUnknown: map[string]bool{"dns": true}}, false},
	} {
		if got := UDPPortError(baseline, "dns", tt.open); (got != "") != tt.fails {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
