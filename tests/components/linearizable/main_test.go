package main

import (
	"io"
	"strings"
	"testing"
)

func TestOnlyHistoriesOfASingleCopyPass(t *testing.T) {
	const (
		answered   = `{"key":"k","kind":"append","value":"a","call":1,"return":2}`
		unanswered = `{"key":"k","kind":"append","value":"a","call":1}`
	)
	reads := func(values string) string {
		return `{"client":1,"key":"k","kind":"read","call":3,"return":4,"result":[` + values + `]}`
	}
	for history, want := range map[string]bool{
		answered + reads(`"a"`):     true,
		answered + reads(``):        false,
		answered + reads(`"a","a"`): false,
		unanswered + reads(`"a"`):   true,
		unanswered + reads(``):      true,
		reads(`"a"`):                false,
	} {
		histories, err := read(strings.NewReader(history))
		if err != nil {
			t.Fatal(err)
		}
		if got := check(histories, io.Discard); got != want {
			t.Errorf("linearizable is %t for %s", got, history)
		}
	}
}
