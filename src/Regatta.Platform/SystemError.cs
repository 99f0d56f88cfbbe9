using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>The error of this thread's last system call.</summary>
internal static class SystemError
{
    internal static int Code => Marshal.GetLastPInvokeError();

    /// <summary>As in .NET's own exceptions on Unix, <see cref="Exception.HResult"/> is the error number.</summary>
    internal static IOException Last(string call, string subject)
    {
        int code = Code;
        return new IOException($"{call} of {subject} failed: {Marshal.GetPInvokeErrorMessage(code)} (errno {code}).", code);
    }
}
