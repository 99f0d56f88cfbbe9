using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Writes the file that a user has named, by a <see cref="FileReplacement"/>. Devices and pipes are written directly. Only its owner can
/// read a new file, and an existing one keeps its permissions.
/// </summary>
internal sealed class AtomicFileWriter : IDisposable
{
    private readonly string _targetPath;
    private readonly FileReplacement? _replacement;
    private readonly FileStream _stream;

    private AtomicFileWriter(string path)
    {
        // Fail early, rather than after all the data has been written.
        if (Directory.Exists(path))
            throw new IOException("it is a directory");
        if (TryOpenDeviceOrPipe(path) is { } stream)
        {
            (_targetPath, _stream) = (path, stream);
            return;
        }
        // Replace the target of a symbolic link, not the link.
        _targetPath = new FileInfo(path) is { LinkTarget: not null } link
            ? link.ResolveLinkTarget(returnFinalTarget: true)!.FullName
            : Path.GetFullPath(path);
        _stream = FileModes.OpenPrivate($"{_targetPath}.{Environment.ProcessId}.tmp", FileMode.Create, FileShare.Read);
        _replacement = new FileReplacement(_targetPath, _stream);
    }

    public Stream Stream => _stream;

    /// <exception cref="CommandException">The file cannot be created. The message gives the path and the reason.</exception>
    public static AtomicFileWriter Create(string path)
    {
        try
        {
            return new AtomicFileWriter(path);
        }
        catch (Exception e) when (FileArgumentReader.IsFileError(path, e))
        {
            throw new CommandException(
                ExitCode.Failed, $"{FileArgumentReader.FormatPath(path)} cannot be written: {FileArgumentReader.DescribeError(path, e)}");
        }
    }

    /// <exception cref="IOException">
    /// The file could not be made durable. The target holds either its old content or the complete new content.
    /// </exception>
    public void Commit()
    {
        if (_replacement is null)
            return;
        if (File.Exists(_targetPath))
            FileModes.CopyPermissions(_targetPath, _stream.Name);
        _replacement.Commit();
    }

    public void Dispose()
    {
        _replacement?.Dispose();
        _stream.Dispose();
    }

    private static FileStream? TryOpenDeviceOrPipe(string path)
    {
        if (!File.Exists(path))
            return null;
        FileStream stream = new(path, FileMode.Open, FileAccess.Write, FileShare.ReadWrite, bufferSize: 0);
        if (!stream.CanSeek || FileSystem.IsDevice(path))
            return stream;
        stream.Dispose();
        return null;
    }
}
