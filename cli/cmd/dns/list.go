package dns

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type listedZone struct {
	Name             string              `json:"name"`
	Provider         string              `json:"provider"`
	Endpoint         string              `json:"endpoint,omitempty"`
	Namespaces       []string            `json:"namespaces"`
	TTLSeconds       int64               `json:"ttlSeconds"`
	APIName          string              `json:"apiName,omitempty"`
	Private          bool                `json:"private,omitempty"`
	CertificatesOnly bool                `json:"certificatesOnly,omitempty"`
	Status           string              `json:"status"`
	Error            string              `json:"error,omitempty"`
	Records          []listedRecord      `json:"records"`
	Replaced         []listedReplacement `json:"replaced,omitempty"`
}

type listedReplacement struct {
	Name    string    `json:"name"`
	Time    time.Time `json:"time"`
	Records []string  `json:"records"`
}

type listedRecord struct {
	Name      string   `json:"name"`
	Addresses []string `json:"addresses"`
	Status    string   `json:"status"`
	Problem   string   `json:"problem,omitempty"`
}

func listed(z *skeinv1.ZoneInfo) listedZone {
	set := z.GetSettings()
	out := listedZone{
		Name: z.GetName(), Provider: z.GetProvider(), Endpoint: z.GetEndpoint(), Namespaces: set.GetNamespaces(), TTLSeconds: set.GetTtlSeconds(),
		APIName: set.GetApiName(), Private: set.GetPrivate(), CertificatesOnly: set.GetCertificatesOnly(), Status: "Active", Error: z.GetError(),
		Records: []listedRecord{},
	}
	switch {
	case z.GetDeleting():
		out.Status = "Deleting"
	case z.GetPaused():
		out.Status = "Paused"
	case z.GetError() != "":
		out.Status = "Failing"
	}
	for _, r := range z.GetRecords() {
		record := listedRecord{Name: r.GetName(), Addresses: append([]string{}, r.GetAddresses()...), Status: "Published", Problem: r.GetProblem()}
		if r.GetProblem() != "" {
			record.Status = "Blocked"
		} else if r.GetPending() {
			record.Status = "Pending"
		}
		out.Records = append(out.Records, record)
	}
	for _, r := range z.GetReplaced() {
		out.Replaced = append(out.Replaced, listedReplacement{Name: r.GetName(), Time: time.Unix(r.GetTimeUnix(), 0).UTC(), Records: r.GetRecords()})
	}
	return out
}

func (z *listedZone) row() []string {
	records := "public"
	if z.CertificatesOnly {
		records = "none"
	} else if z.Private {
		records = "private"
	}
	return []string{z.Name, z.Provider, strings.Join(z.Namespaces, ","), records, fmt.Sprintf("%ds", z.TTLSeconds), z.Status}
}

func list(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.ListZones(c.Context, &skeinv1.ListZonesRequest{})
	if err != nil {
		return err
	}
	zones := []listedZone{}
	for _, z := range resp.GetZones() {
		zones = append(zones, listed(z))
	}
	if asJSON {
		out := json.NewEncoder(s.Stdout)
		out.SetIndent("", "    ")
		return out.Encode(map[string]any{"zones": zones})
	}
	err = printTables(s, zones)
	for _, z := range resp.GetZones() {
		warn(s, z)
	}
	return err
}

func printTables(s *cmdutil.Session, zones []listedZone) error {
	var rows, records [][]string
	for _, z := range zones {
		rows = append(rows, z.row())
		for _, r := range z.Records {
			records = append(records, []string{r.Name, cmp.Or(strings.Join(r.Addresses, ","), "<none>"), r.Status})
		}
	}
	if len(rows) == 0 {
		fmt.Fprintln(s.Stderr, "no DNS zones")
		return nil
	}
	table := output.Table{Columns: []string{"ZONE", "PROVIDER", "NAMESPACES", "RECORDS", "TTL", "STATUS"}, Now: s.Now}
	if err := table.Print(s.Text(), true, rows); err != nil || len(records) == 0 {
		return err
	}
	fmt.Fprintln(s.Text())
	table = output.Table{Columns: []string{"NAME", "ADDRESSES", "STATUS"}, Now: s.Now}
	return table.Print(s.Text(), true, records)
}
