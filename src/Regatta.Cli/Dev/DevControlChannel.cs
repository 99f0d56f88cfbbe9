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
internal sealed class DevControlChannel : IDisposable
{
    private readonly LoopbackListener _listener = new();
    private readonly SemaphoreSlim _requestLock = new(1);

    public int Port => _listener.Port;

    /// <summary>Identifies this run of <c>regatta dev</c>. Requests with another ID are ignored.</summary>
    public Guid RunId { get; } = Guid.NewGuid();

    /// <summary>
    /// Sends a request to the <c>regatta dev</c> that uses the data directory, and returns the reply once the request has taken effect.
    /// </summary>
    /// <exception cref="CommandException"><c>regatta dev</c> is not running, or it refuses the request.</exception>
    public static async Task<string> SendAsync(string directory, DevRequest request, CancellationToken token)
    {
        DevReply? reply = null;
        if (DevManifest.Load(directory) is { } manifest)
            reply = await TrySendAsync(manifest, request, token);
        return reply switch
        {
            null => throw new CommandException(
                ExitCode.Unreachable, $"`regatta dev` is not running with the data directory {directory}",
                $"start `regatta dev` in another terminal; if it uses another data directory, "
                    + $"set --data-dir or {DevManifest.DirectoryEnvVar}"),
            { Code: ExitCode.Ok } => reply.Text,
            _ => throw new CommandException(reply.Code, reply.Text, reply.Hint),
        };
    }

    public Task ServeAsync(Func<DevRequest, CancellationToken, Task<string>> execute, CancellationToken stop) =>
        _listener.ServeAsync((connection, token) => HandleConnectionAsync(connection, execute, token), stop);

    public void Dispose()
    {
        _listener.Dispose();
        _requestLock.Dispose();
    }

    private static async Task<DevReply?> TrySendAsync(DevManifest manifest, DevRequest request, CancellationToken token)
    {
        try
        {
            using TcpClient client = new(AddressFamily.InterNetwork);
            await client.ConnectAsync(IPAddress.Loopback, manifest.ControlPort, token);
            Stream connection = client.GetStream();
            await JsonSerializer.SerializeAsync(connection, request with { RunId = manifest.RunId }, DevJson.Default.DevRequest, token);
            client.Client.Shutdown(SocketShutdown.Send);
            return await JsonSerializer.DeserializeAsync(connection, DevJson.Default.DevReply, token);
        }
        catch (Exception e) when (e is SocketException or IOException or JsonException)
        {
            return null;
        }
    }

    private async Task HandleConnectionAsync(
        Stream connection, Func<DevRequest, CancellationToken, Task<string>> execute, CancellationToken stop)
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
        await _requestLock.WaitAsync(stop);
        try
        {
            return new DevReply(ExitCode.Ok, await execute(request, stop), "");
        }
        catch (Exception e)
        {
            (int code, string message, string hint) = CliErrorPrinter.Describe(e, stop);
            return new DevReply(code, message, hint);
        }
        finally
        {
            _requestLock.Release();
        }
    }
}

internal enum DevFaultAction
{
    Delay,
    Cut,
    Kill,
    Heal,
}

/// <param name="Site">The name of the site, or null for all sites.</param>
internal sealed record DevRequest(DevFaultAction Action, string? Site, TimeSpan Delay = default, Guid RunId = default);

internal sealed record DevReply(int Code, string Text, string Hint);

[JsonSerializable(typeof(DevRequest))]
[JsonSerializable(typeof(DevReply))]
internal sealed partial class DevJson : JsonSerializerContext;
