using System.Globalization;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

/// <summary>The final report of <c>import</c>: how many records were written, and which input lines were not.</summary>
internal sealed class LoadReport
{
    private readonly List<LineError> _errors;
    private readonly long _written;
    private readonly long _failed;
    private readonly bool _interrupted;

    public LoadReport(PutPipelineResult result, RecordReader reader)
    {
        IEnumerable<LineError> refused = result.Failures.Select(failure => Describe(failure));
        _errors = [.. refused.Concat(reader.Errors).OrderBy(error => error.Line)];
        _written = result.Written;
        _failed = result.Failed + reader.Malformed;
        _interrupted = result.Cancelled;
    }

    public int Code => _errors switch
    {
        _ when _errors.Any(error => error.ExitCode == ExitCode.OutcomeUnknown) => ExitCode.OutcomeUnknown,
        _ when _interrupted => ExitCode.Interrupted,
        [] => ExitCode.Ok,
        _ => _errors[0].ExitCode,
    };

    public void Write(OutputSink output, OutputFormat format) =>
        Records.WriteOne(output, format, ("written", _written), ("failed", _failed));

    /// <summary>Prints the input lines that failed, and how much of the input was imported.</summary>
    /// <param name="error">The writer for standard error.</param>
    /// <param name="source">The file's name.</param>
    /// <param name="skipping">True if the import continues after a rejected record.</param>
    public void Explain(TextWriter error, string source, bool skipping)
    {
        // An error such as a missing table stops every batch in flight. Only its first line matters for resuming.
        foreach ((string lines, string message) in skipping ? Runs() : Runs().DistinctBy(static run => run.Message))
            error.WriteLine($"regatta: {source}, {lines}: {message}");
        if (_failed > _errors.Count)
            error.WriteLine(string.Create(CultureInfo.InvariantCulture, $"regatta: and {_failed - _errors.Count} more lines"));
        if (_errors.Count > 0 && !skipping && !_interrupted)
            error.WriteLine(string.Create(CultureInfo.InvariantCulture, $"  every line before {_errors[0].Line} is written; {Advice()}"));
        if (_interrupted)
            error.WriteLine("regatta: interrupted; the file was imported only in part, and it is safe to import it again");
    }

    private string Advice()
    {
        string goOn = string.Create(
            CultureInfo.InvariantCulture, $"continue with --from-line {_errors[0].Line} (writing a record twice is harmless)");
        return _errors[0].ExitCode == ExitCode.Failed ? $"fix the cause and {goOn}, or skip bad records with --continue" : goOn;
    }

    // Groups consecutive lines with the same error. When a connection breaks, all lines in flight fail for the same reason.
    private IEnumerable<(string Lines, string Message)> Runs()
    {
        for (int first = 0, last; first < _errors.Count; first = last + 1)
        {
            last = first;
            while (last + 1 < _errors.Count && _errors[last + 1].Line == _errors[last].Line + 1
                && _errors[last + 1].Message == _errors[first].Message)
                last++;
            yield return (last == first
                ? string.Create(CultureInfo.InvariantCulture, $"line {_errors[first].Line}")
                : string.Create(CultureInfo.InvariantCulture, $"lines {_errors[first].Line} to {_errors[last].Line}"),
                    _errors[first].Message);
        }
    }

    private static LineError Describe(PutFailure failure)
    {
        (int code, string message, string hint) = ErrorReport.Describe(failure.Error, CancellationToken.None);
        return new LineError(failure.Position, hint.Length > 0 ? $"{message} ({hint})" : message, code);
    }
}
