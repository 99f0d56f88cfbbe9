using System.ComponentModel;
using System.Diagnostics;
using System.Runtime.CompilerServices;
using System.Text;
using Regatta.Platform;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>Runs a <see cref="SchemaWorker"/> in a new child process for each call, so that no input can end the node.</summary>
/// <param name="maxHeapBytes">The limit of the child's managed heap.</param>
internal sealed class ChildProcessSchemaEvaluator(long maxHeapBytes) : ISchemaEvaluator
{
    private static readonly bool IsLowMemoryNode = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes < 256 << 20;

    private readonly string[] _commandLine = [.. SelfChildProcess.GetCommandLine("regatta.dll"), SchemaWorker.CommandLineArgument];

    // A small container has room for only one child, and only without the node's garbage.
    private SemaphoreSlim ProcessSlots { get; } = new(IsLowMemoryNode ? 1 : int.MaxValue);

    public static ChildProcessSchemaEvaluator ForThisMachine() =>
        new(Math.Clamp(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 4, 32 << 20, 512 << 20));

    public async IAsyncEnumerable<string> EvaluateAsync(
        IEnumerable<SchemaInput> inputs, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        await ProcessSlots.WaitAsync(cancellationToken);
        try
        {
            if (IsLowMemoryNode)
                IdleHeapTrimmer.Compact();
            await foreach (string line in RunAsync(inputs, cancellationToken))
                yield return line;
        }
        finally
        {
            ProcessSlots.Release();
        }
    }

    private async IAsyncEnumerable<string> RunAsync(
        IEnumerable<SchemaInput> inputs, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        using Process child = Start();
        using StreamReader output = child.StandardOutput, errors = child.StandardError;
        Task pipes = Task.WhenAll(
            SendAsync(inputs, child.StandardInput.BaseStream), errors.BaseStream.CopyToAsync(Stream.Null, CancellationToken.None));
        try
        {
            if (await output.ReadLineAsync(cancellationToken) != SchemaWorker.ReadyLine)
                throw StartError("it ended at once");
            while (await output.ReadLineAsync(cancellationToken) is { } line)
                yield return line;
        }
        finally
        {
            child.Kill();
            await child.WaitForExitAsync(CancellationToken.None);
            // The pipes break if the child ends early. The missing answers show that.
            await pipes.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private static async Task SendAsync(IEnumerable<SchemaInput> inputs, Stream pipe)
    {
        await using BufferedStream buffered = new(pipe);
        foreach (SchemaInput input in inputs)
        {
            await buffered.WriteAsync(SchemaWorker.EncodeHeader(input));
            await buffered.WriteAsync(input.Json);
        }
    }

    private static ServerException StartError(string reason) => ServerError.FailedPrecondition(
        $"the node cannot start a process to check schemas ({reason}); let it run its own program, and try again").ToException();

    private Process Start()
    {
        ProcessStartInfo command = new(_commandLine[0], _commandLine[1..]);
        command.RedirectStandardInput = command.RedirectStandardOutput = command.RedirectStandardError = true;
        command.StandardOutputEncoding = Encoding.UTF8;
        command.Environment["DOTNET_GCHeapHardLimit"] = $"{maxHeapBytes:X}";
        command.Environment["DOTNET_EnableDiagnostics"] = "0";
        try
        {
            return Process.Start(command)!;
        }
        catch (Win32Exception e)
        {
            throw StartError(e.Message);
        }
    }
}
