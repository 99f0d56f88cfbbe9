using Microsoft.Extensions.Logging;
using Regatta.Platform;

namespace Regatta.Server.Access;

/// <summary>One file of the audit log, which only its owner can read. It is rotated to FILE.1 when it is full. Not thread-safe.</summary>
internal sealed partial class AuditFile(string path, long maxBytes, ILogger logger) : IDisposable
{
    private const int BatchBytes = 64 << 10;

    private readonly MemoryStream _unflushedLines = new();
    private FileStream? _file;
    private long _fileBytes;
    private bool _hasFailed;

    /// <summary>Always false for a pipe or a terminal, which is never rotated.</summary>
    public bool IsHalfFull => _fileBytes >= maxBytes / 2;

    /// <exception cref="IOException">The file cannot be opened for writing.</exception>
    /// <exception cref="UnauthorizedAccessException">The process lacks permission to write the file.</exception>
    public FileStream Open()
    {
        _file = FileModes.OpenPrivate(path, FileMode.Append, FileShare.Read | FileShare.Delete);
        _fileBytes = _file.CanSeek ? _file.Length : 0;
        if (IsRegularFile(_file))
            MakePrivate(path);
        if (File.Exists(path + ".1"))
            MakePrivate(path + ".1");
        return _file;
    }

    public void Add(ReadOnlySpan<byte> line)
    {
        _unflushedLines.Write(line);
        _unflushedLines.WriteByte((byte)'\n');
        if (_unflushedLines.Length >= BatchBytes)
            Flush();
    }

    /// <summary>Writes the added lines. If that fails, logs the failure and drops them, so that the node keeps serving.</summary>
    public void Flush()
    {
        if (_unflushedLines.Length == 0)
            return;
        try
        {
            FileStream file = _file ?? Open();
            _unflushedLines.WriteTo(file);
            _fileBytes = file.CanSeek ? file.Length : 0;
            if (_fileBytes >= maxBytes)
            {
                file.Dispose();
                _file = null;
                File.Move(path, path + ".1", overwrite: true);
                _fileBytes = 0;
            }

            _hasFailed = false;
        }
        catch (Exception e)
        {
            if (!_hasFailed)
                LogFailed(path, e);
            _hasFailed = true;
        }

        _unflushedLines.SetLength(0);
    }

    public void Dispose()
    {
        _file?.Dispose();
        _unflushedLines.Dispose();
    }

    /// <summary>A device such as /dev/null must keep its permissions. It looks like an empty file, but cannot be truncated.</summary>
    private static bool IsRegularFile(FileStream file)
    {
        try
        {
            if (file is { CanSeek: true, Length: 0 })
                file.SetLength(0);
            return file.CanSeek;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return false;
        }
    }

    private void MakePrivate(string file)
    {
        try
        {
            FileModes.Set(file, FileModes.PrivateFile);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            LogNotPrivate(file, e.Message);
        }
    }

    [LoggerMessage(LogLevel.Error, "Audit log {File} cannot be written. Calls are still served, but not recorded")]
    private partial void LogFailed(string file, Exception e);

    [LoggerMessage(LogLevel.Warning, "Audit log {File} cannot be restricted to its owner; check who can read it: {Reason}")]
    private partial void LogNotPrivate(string file, string reason);
}
