using System.Globalization;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

internal sealed class ImportReport
{
    private readonly List<ImportLineError> _lineErrors;
    private readonly long _writtenCount;
    private readonly long _failedCount;
    private readonly bool _isInterrupted;

    public ImportReport(PutPipelineResult result, ImportRecordReader reader)
    {
        IEnumerable<ImportLineError> putErrors = result.Failures.Select(failure => ToLineError(failure));
        _lineErrors = [.. putErrors.Concat(reader.Errors).OrderBy(error => error.Line)];
        _writtenCount = result.Written;
        _failedCount = result.Failed + reader.MalformedCount;
        _isInterrupted = result.Cancelled;
    }

    public int ProcessExitCode => _lineErrors switch
    {
        _ when _lineErrors.Any(error => error.ExitCode == ExitCode.OutcomeUnknown) => ExitCode.OutcomeUnknown,
        _ when _isInterrupted => ExitCode.Interrupted,
        [] => ExitCode.Ok,
        _ => _lineErrors[0].ExitCode,
    };

    public void Write(BufferedOutput output, OutputFormat format) =>
        ResultPrinter.WriteOne(output, format, ("written", _writtenCount), ("failed", _failedCount));

    public void WriteErrors(TextWriter error, string source, bool continueOnError)
    {
        // An error such as a missing table stops every batch in flight. Only its first line matters for resuming.
        IEnumerable<(string Lines, string Message)> errors = GroupConsecutiveErrors();
        if (!continueOnError)
            errors = errors.DistinctBy(static run => run.Message);
        foreach ((string lines, string message) in errors)
            error.WriteLine($"regatta: {source}, {lines}: {message}");
        if (_failedCount > _lineErrors.Count)
            error.WriteLine(string.Create(CultureInfo.InvariantCulture, $"regatta: and {_failedCount - _lineErrors.Count} more lines"));
        if (_lineErrors.Count > 0 && !continueOnError && !_isInterrupted)
            error.WriteLine(
                string.Create(CultureInfo.InvariantCulture, $"  every line before {_lineErrors[0].Line} is written; {FormatResumeHint()}"));
        if (_isInterrupted)
            error.WriteLine("regatta: interrupted; the file was imported only in part, and you can import it again");
    }

    private string FormatResumeHint()
    {
        string resumeHint = string.Create(
            CultureInfo.InvariantCulture, $"continue with --from-line {_lineErrors[0].Line} (later records are written again)");
        if (_lineErrors[0].ExitCode == ExitCode.Failed)
            return $"fix the cause and {resumeHint}, or skip bad records with --continue";
        return resumeHint;
    }

    // Groups consecutive lines with the same error. When a connection breaks, all lines in flight fail for the same reason.
    private IEnumerable<(string Lines, string Message)> GroupConsecutiveErrors()
    {
        for (int first = 0, last; first < _lineErrors.Count; first = last + 1)
        {
            last = first;
            while (last + 1 < _lineErrors.Count && _lineErrors[last + 1].Line == _lineErrors[last].Line + 1
                && _lineErrors[last + 1].Message == _lineErrors[first].Message)
                last++;
            string lines = last == first
                ? string.Create(CultureInfo.InvariantCulture, $"line {_lineErrors[first].Line}")
                : string.Create(CultureInfo.InvariantCulture, $"lines {_lineErrors[first].Line} to {_lineErrors[last].Line}");
            yield return (lines, _lineErrors[first].Message);
        }
    }

    private static ImportLineError ToLineError(PutFailure failure)
    {
        (int code, string message, string hint) = CliErrorPrinter.Describe(failure.Error, CancellationToken.None);
        return new ImportLineError(failure.Position, hint.Length > 0 ? $"{message} ({hint})" : message, code);
    }
}
