// Package composetest compares skein with Docker Compose. It contains only tests: each scenario in
// testdata runs on a lab, and its observations must equal those recorded from Docker Engine.
// README.md describes how to write, record and run a scenario.
package composetest
