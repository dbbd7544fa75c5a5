package image

import "testing"

func FuzzParseHealthcheck(f *testing.F) {
	f.Add([]byte(`{"config":{"Healthcheck":{"Test":["CMD","true"],"Interval":1000000000,"Retries":3}}}`))
	f.Add([]byte(`{"config":{"Healthcheck":{"Timeout":-1}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if h, err := parseHealthcheck(data); err == nil && h != nil && (min(h.Interval, h.Timeout, h.StartPeriod, h.StartInterval) < 0 || h.Retries < 0) {
			t.Errorf("parseHealthcheck() accepted negative values: %+v", h)
		}
	})
}
