using System.Globalization;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

internal sealed class ImportReport
{
    private readonly ImportRecordReader _reader;
    private readonly List<ImportLineError> _lineErrors;
    private readonly long _writtenCount;
    private readonly long _failedCount;
    private readonly bool _isInterrupted;

    public ImportReport(PutPipelineResult result, ImportRecordReader reader)
    {
        IEnumerable<ImportLineError> putErrors = result.Failures.Select(failure => ToLineError(failure));
        _lineErrors = [.. putErrors.Concat(reader.Errors).OrderBy(error => error.Line)];
        _reader = reader;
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

    private string Unit => _reader.Input.Format.PositionName;

    public void Write(BufferedOutput output, OutputFormat format) =>
        ResultPrinter.WriteOne(output, format, ("written", _writtenCount), ("failed", _failedCount));

    /// <summary>Writes the errors, and how to go on.</summary>
    public void WriteErrors(TextWriter error, bool continueOnError, bool isDryRun)
    {
        // An error such as a missing table stops every batch in flight. Only its first line matters for resuming.
        IEnumerable<(string Place, string Message)> errors = GroupConsecutiveErrors();
        if (!continueOnError)
            errors = errors.DistinctBy(static run => run.Message);
        foreach ((string place, string message) in errors)
            error.WriteLine($"regatta: {place}{message}");
        if (_failedCount > _lineErrors.Count)
            error.WriteLine(string.Create(CultureInfo.InvariantCulture, $"regatta: and {_failedCount - _lineErrors.Count} more {Unit}s"));
        if (_isInterrupted && !isDryRun)
            error.WriteLine("regatta: interrupted; the file was imported only in part, and you can import it again");
        else if (_reader.FormatHint.Length > 0)
            error.WriteLine($"  nothing was written; {_reader.FormatHint}");
        else if (!isDryRun && _lineErrors.Find(line => !continueOnError || line.EndsInput) is { } stop)
            error.WriteLine("  " + FormatResumeHint(stop));
    }

    private string FormatResumeHint(ImportLineError stop)
    {
        if (stop.EndsInput && _reader.RecordCount == 0)
            return "nothing was written";
        string written = string.Create(CultureInfo.InvariantCulture, $"every {Unit} before {stop.Line} is written");
        string resume = string.Create(CultureInfo.InvariantCulture, $"continue with --from-line {stop.Line}");
        if (stop.EndsInput)
            return $"{written}; fix the cause and {resume}";
        if (stop.ExitCode == ExitCode.Failed)
            return $"{written}; fix the cause and {resume} (later records are written again), or skip bad records with --continue";
        return $"{written}; {resume} (later records are written again)";
    }

    // Groups consecutive lines with the same error. When a connection breaks, all lines in flight fail for the same reason.
    private IEnumerable<(string Place, string Message)> GroupConsecutiveErrors()
    {
        for (int first = 0, last; first < _lineErrors.Count; first = last + 1)
        {
            last = first;
            while (last + 1 < _lineErrors.Count && _lineErrors[last + 1].Line == _lineErrors[last].Line + 1
                && _lineErrors[last + 1].Message == _lineErrors[first].Message)
                last++;
            yield return (FormatPlace(_lineErrors[first], _lineErrors[last]), _lineErrors[first].Message);
        }
    }

    private string FormatPlace(ImportLineError first, ImportLineError last)
    {
        if (first.EndsInput)
            return "";
        if (first.Line == last.Line)
            return _reader.Input.Locate(first.Line) + ": ";
        return string.Create(CultureInfo.InvariantCulture, $"{_reader.Input.Name}, {Unit}s {first.Line} to {last.Line}: ");
    }

    private static ImportLineError ToLineError(PutFailure failure)
    {
        (int code, string message, string hint) = CliErrorPrinter.Describe(failure.Error, CancellationToken.None);
        return new ImportLineError(failure.Position, hint.Length > 0 ? $"{message} ({hint})" : message, code);
    }
}
