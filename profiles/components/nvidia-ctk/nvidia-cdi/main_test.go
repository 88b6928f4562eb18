package main

import (
	"testing"
	"testing/fstest"
)

func TestOnlyDisplayControllersOfNVIDIAAreGPUs(t *testing.T) {
	for _, c := range []struct{ vendor, class, want string }{
		{"0x10de", "0x030000", "0000:17:00.0"},
		{"0x10de", "0x030200", "0000:17:00.0"},
		{"0x10de", "0x040300", ""},
		{"0x1a03", "0x030000", ""},
	} {
		devices := fstest.MapFS{
			"0000:17:00.0/vendor": {Data: []byte(c.vendor + "\n")},
			"0000:17:00.0/class":  {Data: []byte(c.class + "\n")},
		}
		if got := findGPU(devices); got != c.want {
			t.Errorf("%v: got %q", c, got)
		}
	}
}
