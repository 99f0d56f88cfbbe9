using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Bulk;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands.Files;

/// <summary>Plain <c>regatta import</c>: writes the records in batches while it reads them.</summary>
internal sealed class ImportWithPuts(CommandInvocation run, ImportRecordReader reader, int concurrency, bool continueOnError)
{
    /// <returns>The exit code.</returns>
    public async Task<int> WriteAsync(TimeSpan retryTimeout, CancellationToken token)
    {
        (PutPipelineResult result, int unknownOutcomeCount) = await TableIncarnationPin.RunAsync(
            run, "the import", "records that were already imported may be lost; import the file again from its first line",
            async (session, sessionAborted) =>
            {
                using RegattaClient client = new(run.ConnectionOptions with { Session = session });
                PutPipeline pipeline = new(client, run.Table, concurrency) { RetryFor = retryTimeout, UsesBatches = true };
                return (await SendAsync(pipeline, sessionAborted), pipeline.Unsettled.Count);
            },
            token);
        ImportReport report = Report(result, isDryRun: false);
        if (result.Failed == 0 && unknownOutcomeCount > 0)
        {
            run.Warn($"{AffectedKeyCount.Format(unknownOutcomeCount)} had to be sent again, and the first attempt may still arrive",
                "wait until `regatta status` is healthy before you change the imported keys");
        }

        await run.Context.PrintAsync(output => report.Write(output, run.GetFormat()));
        return report.ProcessExitCode;
    }

    /// <summary>Lets the nodes check every record, and shows the first ones.</summary>
    /// <returns>The exit code that the real run would have.</returns>
    public async Task<int> DryRunAsync(ConfirmationPrompt confirmation, CancellationToken token)
    {
        PutPipelineResult? result = null;
        await run.CheckAsync(run.ConnectionOptions, async client =>
        {
            PutPipelineResult checks = await SendAsync(new PutPipeline(client, run.Table, concurrency) { UsesBatches = true }, token);
            // Go Regatta has no dry runs.
            if (checks.Failures is [{ Error: RegattaException { Status: StatusCode.Unimplemented } unsupported }, ..])
                throw unsupported;
            result = checks;
        });
        int exitCode = result is null ? ExitCode.Ok : Report(result, isDryRun: true).ProcessExitCode;
        List<string> plan = [.. reader.Preview.Describe(run.PlanShowsValues(run.Context.OutputIsTerminal))];
        if (result is not null && exitCode == ExitCode.Ok)
            plan.Add($"write {(result.Written == 1 ? "1 record" : $"{result.Written} records")} to table {run.Table}");
        await confirmation.ConfirmAsync(run, plan, "yes", token);
        return exitCode;
    }

    private static PutRecord Copy(ImportRecord record) =>
        new(record.InputLine, ByteString.CopyFrom(record.Key.Span), ByteString.CopyFrom(record.Value.Span));

    private Task<PutPipelineResult> SendAsync(PutPipeline pipeline, CancellationToken token) => ProgressDisplay.RunAsync(
        run.Context, reader.Input.Length, () => (reader.Input.BytesRead, pipeline.Written),
        () => pipeline.RunAsync(reader.ReadAsync(token).Select(Copy), continueOnError, token));

    private ImportReport Report(PutPipelineResult result, bool isDryRun)
    {
        if (!result.Cancelled && reader.HasEndedBeforeStart)
        {
            throw CommandException.UsageError(
                $"--from-line is too high: the input ends at {reader.Input.Format.PositionName} {reader.LastPosition}; "
                + "nothing was written");
        }

        ImportReport report = new(result, reader);
        report.WriteErrors(run.Context.StandardError, continueOnError, isDryRun);
        foreach (string note in reader.Input.Notes.Describe())
            run.Warn(note);
        return report;
    }
}
