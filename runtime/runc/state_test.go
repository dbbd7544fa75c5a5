package runc

import (
	"strings"
	"testing"
)

func TestReadState(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]process{
		`{"id":"a","init_process_pid":7,"init_process_start":9,"config":{"cut`:                        {PID: 7, Start: 9},
		`{"config":{"init_process_pid":1},"init_process_start":9,"labels":[""],"init_process_pid":7}`: {PID: 7, Start: 9},
		`{"init_process_pid":-1,"init_process_start":9}`:                                              {},
		`{"init_process_pid":7}`:                       {},
		`{"init_process_pid":7,"init_process_start":"`: {},
		`[1]`: {},
		``:    {},
	} {
		got, err := readState(strings.NewReader(text))
		if (err != nil) != (want == process{}) || err == nil && got != want {
			t.Errorf("readState(%s) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}
