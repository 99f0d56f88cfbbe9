using System.ComponentModel;
using System.Diagnostics;
using System.Runtime.CompilerServices;
using System.Text;
using Regatta.Platform;

namespace Regatta.Server.Releases.Guards;

/// <summary>Runs a <see cref="SchemaWorker"/> in a new child process for each call, so that no input can end the node.</summary>
/// <param name="maxHeapBytes">The limit of the child's managed heap.</param>
internal sealed class SchemaProcess(long maxHeapBytes) : ISchemaEvaluator
{
    private static readonly bool IsSmallNode = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes < 256 << 20;

    private readonly string[] _command = [.. ChildProcess.Command("regatta.dll"), SchemaWorker.Argument];

    // A small container has room for only one child, and only without the node's garbage.
    private SemaphoreSlim Children { get; } = new(IsSmallNode ? 1 : int.MaxValue);

    /// <summary>Gives the child a quarter as much heap as this process may have, but between 32 and 512 MiB.</summary>
    public static SchemaProcess OfThisMachine() =>
        new(Math.Clamp(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 4, 32 << 20, 512 << 20));

    public async IAsyncEnumerable<string> EvaluateAsync(
        IEnumerable<SchemaInput> inputs, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        await Children.WaitAsync(cancellationToken);
        try
        {
            if (IsSmallNode)
                ManagedHeap.Compact();
            await foreach (string answer in RunAsync(inputs, cancellationToken))
                yield return answer;
        }
        finally
        {
            Children.Release();
        }
    }

    private async IAsyncEnumerable<string> RunAsync(
        IEnumerable<SchemaInput> inputs, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        using Process child = Start();
        using StreamReader answers = child.StandardOutput, errors = child.StandardError;
        Task pipes = Task.WhenAll(
            SendAsync(inputs, child.StandardInput.BaseStream), errors.BaseStream.CopyToAsync(Stream.Null, CancellationToken.None));
        try
        {
            if (await answers.ReadLineAsync(cancellationToken) != SchemaWorker.Greeting)
                throw CannotStart("it ended at once");
            while (await answers.ReadLineAsync(cancellationToken) is { } answer)
                yield return answer;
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
            await buffered.WriteAsync(SchemaWorker.HeaderOf(input));
            await buffered.WriteAsync(input.Json);
        }
    }

    private static ServerException CannotStart(string reason) => ServerError.Precondition(
        $"the node cannot start a process to check schemas ({reason}); let it run its own program, and try again").ToException();

    private Process Start()
    {
        ProcessStartInfo command = new(_command[0], _command[1..]);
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
            throw CannotStart(e.Message);
        }
    }
}
