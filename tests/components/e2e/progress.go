package main

import (
	"encoding/json"
	"os"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/ginkgo/v2/types"
)

type event struct {
	// Specs is the number of selected specs, in an event of its own.
	Specs    int     `json:"specs,omitempty"`
	Name     string  `json:"name,omitempty"`
	State    string  `json:"state,omitempty"`
	Seconds  float64 `json:"seconds,omitempty"`
	Message  string  `json:"message,omitempty"`
	Location string  `json:"location,omitempty"`
}

// reportTo lets all processes of the suite append a line of JSON to a file for each finished spec.
func reportTo(path string) {
	ginkgo.ReportBeforeSuite(func(report ginkgo.Report) {
		write(path, event{Specs: report.PreRunStats.SpecsThatWillRun})
	})
	ginkgo.ReportAfterEach(func(spec ginkgo.SpecReport) {
		// Specs outside the selection have no message.
		if spec.State.Is(types.SpecStateSkipped|types.SpecStatePending) && spec.Failure.Message == "" {
			return
		}
		finished := event{
			Name:    spec.FullText(),
			State:   spec.State.String(),
			Seconds: spec.RunTime.Seconds(),
			Message: spec.Failure.Message,
		}
		if finished.Message != "" {
			finished.Location = spec.Failure.Location.String()
		}
		write(path, finished)
	})
}

func write(path string, event event) {
	line, err := json.Marshal(event)
	if err != nil {
		panic(err)
	}
	file, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	// One call, because several processes write to the file.
	if _, err := file.Write(append(line, '\n')); err != nil {
		panic(err)
	}
}
