/// Runs the command line within this process, with a fake environment.
module Run

open System
open System.Collections.Generic
open System.IO
open System.Threading
open Regatta.Cli
open Regatta.Cli.Running

type Result =
    { Code: int
      Bytes: byte array
      Errors: string }

    member result.Output = Bytes.toText result.Bytes

[<NoEquality; NoComparison>]
type Setup =
    { Environment: (string * string) list
      Input: byte array
      InputIsTerminal: bool
      Terminal: bool
      Clock: TimeProvider
      Interrupted: CancellationToken }

let defaultSetup =
    { Environment = []
      Input = [||]
      InputIsTerminal = false
      Terminal = false
      Clock = TimeProvider.System
      Interrupted = CancellationToken.None }

let contextWith (input: Stream) (setup: Setup) (output: Stream) (errors: TextWriter) =
    let environment = Dictionary<string, string>()
    // A long timeout: the default one may be too short on a busy machine.
    environment["REGATTA_TIMEOUT"] <- "60s"
    // Not the contexts of who runs the tests.
    environment["XDG_CONFIG_HOME"] <- "/nowhere"
    environment["XDG_STATE_HOME"] <- "/nowhere"

    for name, value in setup.Environment do
        environment[name] <- value

    errors.NewLine <- "\n"

    CommandContext(
        Input = input,
        InputIsTerminal = setup.InputIsTerminal,
        Output = output,
        OutputIsTerminal = setup.Terminal,
        StandardError = errors,
        IsStderrTerminal = setup.Terminal,
        Clock = setup.Clock,
        Environment = environment
    )

let context (setup: Setup) (output: Stream) (errors: TextWriter) = contextWith (new MemoryStream(setup.Input)) setup output errors

let withSetup (setup: Setup) (arguments: string list) =
    task {
        use output = new MemoryStream()
        use errors = new StringWriter()
        let! code = CommandLine.RunAsync(Array.ofList arguments, context setup output errors, setup.Interrupted)

        return { Code = code; Bytes = output.ToArray(); Errors = errors.ToString() }
    }

let regatta arguments = withSetup defaultSetup arguments

/// A command that works on a site.
let at (site: FakeSite.Site) arguments = withSetup { defaultSetup with Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ] } arguments

let atWithInput (site: FakeSite.Site) (input: byte array) arguments =
    withSetup { defaultSetup with Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]; Input = input } arguments
