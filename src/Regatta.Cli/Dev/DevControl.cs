using System.Net;
using System.Net.Sockets;
using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Dev;

/// <summary>
/// The client and server through which <c>regatta dev set</c> controls a running <c>regatta dev</c>. Each loopback connection carries one
/// JSON request and one JSON reply.
/// </summary>
internal sealed class DevControl : IDisposable
{
    private readonly LoopbackListener _listener = new();
    private readonly SemaphoreSlim _turn = new(1);

    public int Port => _listener.Port;

    /// <summary>Identifies this run of <c>regatta dev</c>. Requests with another ID are ignored.</summary>
    public Guid RunId { get; } = Guid.NewGuid();

    /// <summary>
    /// Sends a request to the <c>regatta dev</c> that uses the data directory, and returns the reply once the request has taken effect.
    /// </summary>
    /// <exception cref="CommandException"><c>regatta dev</c> is not running, or it refuses the request.</exception>
    public static async Task<string> SendAsync(string directory, DevRequest request, CancellationToken token)
    {
        DevReply? reply = DevManifest.Load(directory) is { } run ? await TrySendAsync(run, request, token) : null;
        return reply switch
        {
            null => throw new CommandException(
                ExitCode.Unreachable, $"`regatta dev` is not running with the data directory {directory}",
                $"start `regatta dev` in another terminal; if it uses another data directory, set --data-dir or {DevManifest.Variable}"),
            { Code: ExitCode.Ok } => reply.Text,
            _ => throw new CommandException(reply.Code, reply.Text, reply.Hint),
        };
    }

    /// <summary>Executes requests one at a time until it is cancelled.</summary>
    public Task ServeAsync(Func<DevRequest, CancellationToken, Task<string>> execute, CancellationToken stop) =>
        _listener.ServeAsync((connection, token) => AnswerAsync(connection, execute, token), stop);

    public void Dispose()
    {
        _listener.Dispose();
        _turn.Dispose();
    }

    private static async Task<DevReply?> TrySendAsync(DevManifest run, DevRequest request, CancellationToken token)
    {
        try
        {
            using TcpClient client = new(AddressFamily.InterNetwork);
            await client.ConnectAsync(IPAddress.Loopback, run.ControlPort, token);
            Stream connection = client.GetStream();
            await JsonSerializer.SerializeAsync(connection, request with { RunId = run.RunId }, DevJson.Default.DevRequest, token);
            client.Client.Shutdown(SocketShutdown.Send);
            return await JsonSerializer.DeserializeAsync(connection, DevJson.Default.DevReply, token);
        }
        catch (Exception e) when (e is SocketException or IOException or JsonException)
        {
            return null;
        }
    }

    private async Task AnswerAsync(Stream connection, Func<DevRequest, CancellationToken, Task<string>> execute, CancellationToken stop)
    {
        try
        {
            DevRequest? request = await JsonSerializer.DeserializeAsync(connection, DevJson.Default.DevRequest, stop);
            if (request?.RunId == RunId)
                await JsonSerializer.SerializeAsync(connection, await ExecuteAsync(request, execute, stop), DevJson.Default.DevReply, stop);
        }
        catch (JsonException)
        {
            // Ignore the connection. Invalid JSON means that it came from some other program.
        }
    }

    private async Task<DevReply> ExecuteAsync(
        DevRequest request, Func<DevRequest, CancellationToken, Task<string>> execute, CancellationToken stop)
    {
        await _turn.WaitAsync(stop);
        try
        {
            return new DevReply(ExitCode.Ok, await execute(request, stop), "");
        }
        catch (Exception e)
        {
            (int code, string message, string hint) = ErrorReport.Describe(e, stop);
            return new DevReply(code, message, hint);
        }
        finally
        {
            _turn.Release();
        }
    }
}

/// <summary>The actions that inject or clear a simulated fault at a site of <c>regatta dev</c>.</summary>
internal enum DevAction
{
    Delay,
    Cut,
    Kill,
    Heal,
}

/// <summary>A request to the running <c>regatta dev</c>.</summary>
/// <param name="Site">The name of the site, or null for all sites.</param>
internal sealed record DevRequest(DevAction Action, string? Site, TimeSpan Delay = default, Guid RunId = default);

/// <summary>The exit code of a request, with its output or its error message.</summary>
internal sealed record DevReply(int Code, string Text, string Hint);

/// <summary>Source-generated JSON serialization for <see cref="DevControl"/>.</summary>
[JsonSerializable(typeof(DevRequest))]
[JsonSerializable(typeof(DevReply))]
internal sealed partial class DevJson : JsonSerializerContext;
