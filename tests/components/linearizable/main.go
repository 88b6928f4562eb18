// Command linearizable checks whether a history of operations on registers and lists could come from a single copy of
// the data. It reads an operation per line, as JSON, and names the keys whose history could not.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// Limits the search for an order of the operations on one key.
const timeout = time.Minute

type operation struct {
	Client int    `json:"client"`
	Key    string `json:"key"`
	// "read", "write" or "append"
	Kind  string `json:"kind"`
	Value string `json:"value"`
	// Nanoseconds.
	Call int64 `json:"call"`
	// Absent if the client does not know whether the operation took effect.
	Return *int64 `json:"return"`
	// What a read returned. A register has one value.
	Result []string `json:"result"`
}

// A state is a list of values, each followed by a line feed.
var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		values, call := state.(string), input.(operation)
		switch call.Kind {
		case "write":
			return true, call.Value + "\n"
		case "append":
			return true, values + call.Value + "\n"
		default:
			return values == output.(string), values
		}
	},
}

func main() {
	histories, err := read(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, "reading the history:", err)
		os.Exit(2)
	}
	if !check(histories, os.Stdout) {
		os.Exit(1)
	}
}

// read returns the operations by key. It leaves out writes that had no answer and that nobody saw: they need not have taken
// effect, and there are too many orders in which a hundred of them could have.
func read(in io.Reader) (map[string][]porcupine.Operation, error) {
	var calls []operation
	seen := map[[2]string]bool{}
	for decoder := json.NewDecoder(in); ; {
		var call operation
		if err := decoder.Decode(&call); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		calls = append(calls, call)
		for _, value := range call.Result {
			seen[[2]string{call.Key, value}] = true
		}
	}
	histories := map[string][]porcupine.Operation{}
	for _, call := range calls {
		// An operation without an answer may take effect at any later time.
		end := int64(math.MaxInt64)
		if call.Return != nil {
			end = *call.Return
		} else if !seen[[2]string{call.Key, call.Value}] {
			continue
		}
		var output strings.Builder
		for _, value := range call.Result {
			output.WriteString(value + "\n")
		}
		histories[call.Key] = append(histories[call.Key], porcupine.Operation{
			ClientId: call.Client, Input: call, Call: call.Call, Output: output.String(), Return: end,
		})
	}
	return histories, nil
}

func check(histories map[string][]porcupine.Operation, out io.Writer) bool {
	var keys []string
	operations := 0
	for key, history := range histories {
		keys = append(keys, key)
		operations += len(history)
	}
	slices.Sort(keys)
	good := true
	for _, key := range keys {
		switch porcupine.CheckOperationsTimeout(model, histories[key], timeout) {
		case porcupine.Illegal:
			fmt.Fprintf(out, "%s: not linearizable\n", key)
			good = false
		case porcupine.Unknown:
			fmt.Fprintf(out, "%s: no result within %s\n", key, timeout)
			good = false
		}
	}
	if good {
		fmt.Fprintf(out, "%d operations on %d keys are linearizable\n", operations, len(keys))
	}
	return good
}
